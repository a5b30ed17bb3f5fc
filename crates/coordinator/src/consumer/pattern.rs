//! Regex subscriptions. Patterns use RE2 syntax and must match the entire topic name.
//!
//! Any client may send a pattern, so both compiling and matching have a limit on their work. The `regex` crate offers
//! neither: it case-folds every class over all of Unicode, and it cannot abandon a slow search. Topic names are ASCII,
//! so this module reduces each class to 128 bits and compiles the syntax tree to a Thompson NFA itself.

mod matcher;
mod syntax;

use chronik_protocol::error::ErrorCode;

use super::ConsumerGroupError;
pub use matcher::Matcher;
use syntax::Node;

/// Maximum work to compile a pattern, in visited syntax nodes. It allows the longest possible list of topic names, and
/// takes about a millisecond.
const MAX_COMPILE_STEPS: usize = 100_000;

/// A set of ASCII characters, with one bit for each.
type CharSet = u128;

/// The index of an NFA state.
type StateId = u32;

/// The state that is reached when the entire pattern has matched.
const ACCEPT: StateId = 0;

/// A compiled subscription regex.
#[derive(Clone, Debug)]
pub struct Pattern {
    states: Vec<State>,
    start: StateId,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Accept,
    /// Consumes one character of the set.
    Char(CharSet, StateId),
    /// Continues if the characters around the current position satisfy the assertion.
    Assert(Assertion, StateId),
    /// Continues in both states.
    Split(StateId, StateId),
}

/// The type of the character on one side of a position in a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    /// There is no character, because the name starts or ends here.
    Edge,
    Word,
    NonWord,
}

/// An assertion such as `^` or `\b`, which tests the sides before and after a position.
type Assertion = fn(Side, Side) -> bool;

impl Pattern {
    /// Compiles a pattern in time that is linear in its length.
    ///
    /// # Errors
    ///
    /// Returns `INVALID_REGULAR_EXPRESSION` if the pattern is malformed or too large.
    pub fn new(text: &str) -> Result<Self, ConsumerGroupError> {
        let mut steps = CompileSteps(MAX_COMPILE_STEPS);
        let mut pattern = Pattern { states: vec![State::Accept], start: ACCEPT };
        let start = syntax::parse(text, &mut steps).and_then(|node| pattern.compile(&node, ACCEPT, &mut steps));
        pattern.start = start.map_err(|reason| invalid(text, &reason))?;
        Ok(pattern)
    }

    /// Adds the states that match `node` and then continue in `next`. Returns the first of them.
    fn compile(&mut self, node: &Node, mut next: StateId, steps: &mut CompileSteps) -> Result<StateId, String> {
        steps.take(1)?;
        match node {
            Node::Char(set) => next = self.push(State::Char(*set, next)),
            Node::Assert(assertion) => next = self.push(State::Assert(*assertion, next)),
            Node::Concat(nodes) => {
                for node in nodes.iter().rev() {
                    next = self.compile(node, next, steps)?;
                }
            }
            Node::Alternation(nodes) => {
                let end = next;
                for (index, node) in nodes.iter().enumerate() {
                    let branch = self.compile(node, end, steps)?;
                    next = if index == 0 { branch } else { self.push(State::Split(branch, next)) };
                }
            }
            Node::Repeat { node, min, max } => {
                let end = next;
                if max.is_none() {
                    next = self.push(State::Accept);
                    self.states[next as usize] = State::Split(self.compile(node, next, steps)?, end);
                }
                for _ in *min..max.unwrap_or(0) {
                    let optional = self.compile(node, next, steps)?;
                    next = self.push(State::Split(optional, end));
                }
                for _ in 0..*min {
                    next = self.compile(node, next, steps)?;
                }
            }
        }
        Ok(next)
    }

    fn push(&mut self, state: State) -> StateId {
        self.states.push(state);
        (self.states.len() - 1) as StateId
    }
}

/// The work that compiling one pattern may still do.
struct CompileSteps(usize);

impl CompileSteps {
    fn take(&mut self, steps: usize) -> Result<(), String> {
        self.0 = self.0.checked_sub(steps).ok_or("it has too many repetitions or Unicode classes")?;
        Ok(())
    }
}

/// Returns the error for a pattern that is rejected because of `reason`.
pub(super) fn invalid(text: &str, reason: &str) -> ConsumerGroupError {
    let message = format!("invalid subscription regex \"{text:.200}\": {reason}");
    ConsumerGroupError::new(ErrorCode::InvalidRegularExpression, message)
}

#[cfg(test)]
mod tests {
    use chronik_protocol::rng::Rng;

    use super::*;

    fn matches(pattern: &str, name: &str) -> bool {
        let compiled = Pattern::new(pattern).expect("pattern should compile");
        Matcher::new(&compiled).matches(name).expect("pattern should be cheap to match")
    }

    #[test]
    fn pattern_must_match_entire_name() {
        assert!(matches("a.*", "abc"));
        assert!(!matches("a", "abc"));
        assert!(!matches("b", "abc"));
        assert!(matches("a|abc", "abc"), "the alternative that matches the entire name should be used");
        assert!(matches("(?i)ABC", "abc"));
        assert!(matches(r"\Qa.c\E.*", "a.cd"));
        assert!(!matches(r"\Qa.c\E", "abc"));
        assert!(matches(r"\\?\Qa\E", "a"));
        assert!(matches(r"[\w.-]+\d", "t-1"));
        assert!(matches(r"\p{Lu}[[:alpha:]]+\pN", "Topic1"));
        assert!(matches("[éa].*|ü", "abc"));
        assert!(matches(r"\w{1,249}", "abc"), "a pattern for any valid topic name length should fit the size limit");
    }

    #[test]
    fn invalid_patterns_are_rejected() {
        let (empty_repeats, classes) = ("((((){1000}){1000}){1000}){1000}", r"\pL".repeat(10_000));
        let invalid = ["(", "a)|(b", "[", "*", r"\", "(?=a)", r"(a)\1", r"\p{Unknown}", "(a{1000}){1000}"];
        for bad in invalid.into_iter().chain([empty_repeats, &classes]) {
            let rejection = Pattern::new(bad).expect_err(bad);
            assert_eq!(
                rejection.error,
                ErrorCode::InvalidRegularExpression,
                "pattern {bad:?} should be rejected as invalid"
            );
        }
    }

    #[test]
    fn case_insensitive_unicode_classes_compile_to_one_state_each() {
        let pattern = Pattern::new(&r"(?i)\p{Any}{0}(?i:\p{Any})".repeat(100)).expect("pattern should compile");
        assert_eq!(pattern.states.len(), 101);
    }

    #[test]
    fn random_patterns_match_like_the_regex_crate() {
        const PARTS: &str = r"a b B - . \. | | * + ? {2} {0,2} {1,} ( ( ) ) (?i) (?-i) (?i: ^ $ \b \B \w \W \d
            [^a] [a-c] [^[:upper:]] [\w&&[^b]] \p{Ll} \P{Lu} [^\PL] 1 é";
        let (parts, mut rng) = (PARTS.split_whitespace().collect::<Vec<_>>(), Rng(1));
        let mut compared = 0;
        for _ in 0..600 {
            let text: String = (0..=rng.below(6)).map(|_| *rng.pick(&parts)).collect();
            let Ok(pattern) = Pattern::new(&text) else { continue };
            let expected = regex::Regex::new(&format!(r"\A(?:{text})\z")).expect(&text);
            let mut matcher = Matcher::new(&pattern);
            for _ in 0..100 {
                let name: String = (0..rng.below(5)).map(|_| *rng.pick(&["a", "b", "A", "B", "-", ".", "1"])).collect();
                assert_eq!(matcher.matches(&name), Some(expected.is_match(&name)), "{text} against {name}");
            }
            compared += 1;
        }
        assert!(compared > 200, "{compared}");
    }

    /// Returns how many of 10,000 names match, or `None` if the matcher reaches its work limit.
    fn count_matches(text: &str) -> Option<usize> {
        let pattern = Pattern::new(text).expect("pattern should compile");
        let mut matcher = Matcher::new(&pattern);
        (0..10_000_u64).try_fold(0, |count, n| {
            let name = format!("team-{}.{:016x}.topic-{n}", n % 50, n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            Some(count + usize::from(matcher.matches(&name)?))
        })
    }

    #[test]
    fn work_limit_allows_long_lists_and_stops_slow_patterns() {
        let list = |count: usize, entry: fn(usize) -> String| (0..count).map(entry).collect::<Vec<_>>().join("|");
        assert_eq!(count_matches(&list(900, |n| format!(r"(^team-{}\.\w+\.topic-{n})", n % 50))), Some(900));
        assert_eq!(count_matches(&list(20, |n| format!(r".*m-{n}\..*"))), Some(4_000));
        assert_eq!(count_matches("(.?|.*[0-7].{20}){500}"), None);
    }
}
