//! Units for estimating the work of a request that is small on the wire but may be expensive to answer. An estimate is
//! the number of items, as defined in [`crate::limits::offload`], that answering a request takes in addition to reading
//! it.

/// The estimate for a request whose work is proportional to its size.
pub(crate) const PROPORTIONAL: usize = 0;
/// The estimate for a request whose handler offloads it, because only the handler can tell that it is expensive.
pub(crate) const DECIDED_BY_HANDLER: usize = 0;
/// The estimate for a request whose work depends on the size of the cluster or on the disk.
pub(crate) const UNBOUNDED: usize = usize::MAX;
/// The items that describing the configs of one resource counts as.
pub(crate) const CONFIGS: usize = 40;
/// The items that accessing one partition counts as, because its log may have to be opened.
pub(crate) const LOG: usize = 40;
/// The items that one group counts as, because it may have many members, or one change of configs, because the broker
/// resolves all settings to validate it.
pub(crate) const RESOURCE: usize = 500;
