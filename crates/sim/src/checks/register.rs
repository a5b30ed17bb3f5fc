//! Checks linearizability for an increasing number that has one writer at a time and any number of readers.

/// A model of a linearizable register whose value only increases. Each read and write must appear to take effect at a
/// single instant between its request and its response.
#[derive(Clone, Debug)]
pub struct Register {
    /// The name used in violation messages. It starts with the ID of the invariant being checked.
    name: String,
    /// The highest value that any client has tried to write.
    upper_bound: i64,
    /// The highest value whose write was acknowledged or that a read returned. No later read may return less.
    lower_bound: i64,
}

impl Register {
    /// Creates a register with the initial value `value`.
    pub fn new(name: String, value: i64) -> Self {
        Register { name, upper_bound: value, lower_bound: value }
    }

    /// Records that a client is about to write `value`. If the client never learns the result, it must ensure that its
    /// write cannot take effect after a later write.
    pub fn begin_write(&mut self, value: i64) {
        self.upper_bound = self.upper_bound.max(value);
    }

    /// Records that a write of `value` has taken effect.
    pub fn confirm_write(&mut self, value: i64) {
        self.lower_bound = self.lower_bound.max(value);
    }

    /// Returns the highest value that a read may currently return, which is the highest value that any client has tried
    /// to write.
    pub fn upper_bound(&self) -> i64 {
        self.upper_bound
    }

    /// Returns the lowest value that a read starting now may return.
    pub fn lower_bound(&self) -> i64 {
        self.lower_bound
    }

    /// Checks and records the result of a read. `lower_bound` is the value of [`Register::lower_bound`] when the read
    /// was sent.
    ///
    /// # Errors
    ///
    /// Returns a violation if `value` is stale or higher than any attempted write.
    pub fn check_read(&mut self, lower_bound: i64, value: i64) -> Result<(), String> {
        if value < lower_bound {
            return Err(format!("{} was read as {value}, but had already reached {lower_bound}", self.name));
        }
        if value > self.upper_bound {
            return Err(format!(
                "{} was read as {value}, but the highest value written is {}",
                self.name, self.upper_bound
            ));
        }
        self.confirm_write(value);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_must_be_between_confirmed_and_attempted_writes() {
        let mut register = Register::new("a number".to_owned(), 0);
        register.begin_write(1);
        register.confirm_write(1);
        register.begin_write(2);
        let lower_bound = register.lower_bound();
        assert_eq!(register.check_read(lower_bound, 1), Ok(()), "the write of 2 may not have taken effect yet");
        assert_eq!(register.check_read(lower_bound, 2), Ok(()), "the write of 2 may already have taken effect");
        assert_eq!(
            register.check_read(lower_bound, 1),
            Ok(()),
            "a read that started before 2 was confirmed may still return 1"
        );
        assert!(register.check_read(register.lower_bound(), 1).is_err());
        assert!(register.check_read(register.lower_bound(), 3).is_err());
        assert!(register.check_read(register.lower_bound(), 0).is_err());
    }
}
