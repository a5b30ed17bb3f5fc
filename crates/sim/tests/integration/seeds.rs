//! Chooses how many seeds the randomized simulations run.

/// Returns the value of an environment variable that holds a number.
pub fn env_number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// Returns how many of a test's `count` seeds to run: all of them if `CHRONIK_SIM_ALL` is set, as it is by
/// `cargo xtask test --full`, and otherwise a fifth.
pub fn bounded(count: u64) -> u64 {
    if std::env::var_os("CHRONIK_SIM_ALL").is_some() { count } else { count.div_ceil(5) }
}
