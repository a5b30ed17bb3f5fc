//! The safety invariants that are checked after every step, against a global list of committed records that brokers
//! cannot see.

use chronik_protocol::types::Offset;

use super::*;

impl Simulation {
    /// Checks that a broker's high watermark has not decreased and that its visible records match the committed ones.
    /// Appends newly visible records to `committed`.
    pub(super) fn check_visible_records(&mut self, id: usize) -> Result<(), String> {
        if self.fault == Some(Fault::UncleanElections) {
            return Ok(());
        }
        let node = &self.nodes[id];
        let end = node.high_watermark;
        // A decrease of the high watermark is allowed if all records below its old value were already deleted, because
        // no consumer can read them. This can happen when a broker's log is wiped.
        if end < self.last_high_watermarks[id] && self.last_high_watermarks[id] > self.deleted_below {
            return Err(format!(
                "the high watermark of broker {id} decreased from {} to {end}",
                self.last_high_watermarks[id]
            ));
        }
        self.last_high_watermarks[id] = end;
        let start = node.log.start.min(end);
        let common_end = end.min(Offset(self.committed.len() as i64));
        if node.log.between(start, common_end)
            != &self.committed[start.min(common_end).0 as usize..common_end.0 as usize]
        {
            return Err(format!(
                "broker {id} exposes records below offset {common_end} that differ from the committed ones"
            ));
        }
        if start > common_end {
            return Err(format!("broker {id} deleted uncommitted records up to offset {start}"));
        }
        self.committed.extend(node.log.between(common_end, end));
        Ok(())
    }

    /// Checks each broker's visible records, and that every ISR member has durably stored all committed records.
    pub(super) fn check(&mut self) -> Result<(), String> {
        for id in 0..self.nodes.len() {
            self.check_visible_records(id)?;
        }
        if self.fault == Some(Fault::UncleanElections) {
            return Ok(());
        }
        let end = Offset(self.committed.len() as i64);
        for node in self.nodes.iter().filter(|node| matches!(node.role, Role::Leading(_))) {
            let (id, start, metadata_start) =
                (node.id, node.log.start, self.controller.images[node.image_index].log_start);
            if start < metadata_start {
                return Err(format!(
                    "leader {id} serves records from offset {start}, but its metadata has log start offset \
                     {metadata_start}"
                ));
            }
        }
        for &member in &self.controller.image().isr {
            let log = &self.nodes[member.0 as usize].log;
            if log.start > self.deleted_below || log.flushed < end {
                let (start, synced) = (log.start, log.flushed);
                return Err(format!(
                    "ISR member {member} has flushed offsets {start} to {synced}, but records up to {end} are \
                     committed"
                ));
            }
            if log.between(log.start, end) != &self.committed[log.start.0 as usize..] {
                return Err(format!(
                    "ISR member {member} has records below offset {end} that differ from the committed ones"
                ));
            }
        }
        Ok(())
    }
}
