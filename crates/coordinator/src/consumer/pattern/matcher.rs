//! Matches topic names with a lazy DFA, which caches each transition of the NFA when a name first needs it.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::syntax::WORD;
use super::{ACCEPT, Pattern, Side, State, StateId};

/// The number of NFA states that a matcher may visit regardless of the number of names.
const BASE_STEPS: usize = 2_000_000;
/// The number of NFA states that a matcher may visit for each byte of a name. A pattern with fewer states than this
/// never reaches the limit.
const STEPS_PER_BYTE: usize = 64;
/// The size in bytes above which the cached transitions are discarded.
const MAX_CACHE_BYTES: usize = 4 << 20;

/// The input after the last character of a name. It follows the ASCII characters.
const END: u8 = 128;
/// The index of the DFA state at the start of a name.
const START: u16 = 0;

/// A DFA state: the type of the last character, and the sorted NFA states that were reached by consuming it.
type Position = (Side, Rc<[StateId]>);
type Transitions = [Option<u16>; END as usize + 1];

/// The state of matching one pattern against many names.
#[derive(Debug)]
pub struct Matcher<'a> {
    pattern: &'a Pattern,
    states: Vec<(Position, Transitions)>,
    indexes: BTreeMap<Position, u16>,
    cache_bytes: usize,
    /// For each NFA state, the number of the last transition that visited it.
    visited: Vec<usize>,
    transitions: usize,
    steps_left: usize,
}

impl<'a> Matcher<'a> {
    /// Creates a matcher with an empty cache and a new work limit.
    pub fn new(pattern: &'a Pattern) -> Self {
        let states = Vec::new();
        let indexes = BTreeMap::new();
        let visited = vec![0; pattern.states.len()];
        Matcher { pattern, states, indexes, cache_bytes: 0, visited, transitions: 0, steps_left: BASE_STEPS }
    }

    /// Returns whether the pattern matches all of `name`, or `None` if the matcher has reached its work limit.
    pub fn matches(&mut self, name: &str) -> Option<bool> {
        if !name.is_ascii() {
            return Some(false);
        }
        if self.states.is_empty() || self.cache_bytes > MAX_CACHE_BYTES {
            (self.states, self.indexes, self.cache_bytes) = Default::default();
            self.index_of((Side::Edge, Rc::new([self.pattern.start])));
        }
        self.steps_left += STEPS_PER_BYTE * (name.len() + 1);
        let mut state = START;
        for input in name.bytes().chain([END]) {
            state = match self.states[usize::from(state)].1[usize::from(input)] {
                Some(next) => next,
                None => self.add_transition(state, input)?,
            };
            if self.states[usize::from(state)].0.1.is_empty() {
                return Some(false);
            }
        }
        Some(true)
    }

    /// Computes and caches the DFA state that follows `from` on `input`.
    fn add_transition(&mut self, from: u16, input: u8) -> Option<u16> {
        let (before, reached) = &self.states[usize::from(from)].0;
        let input_set = 1_u128.unbounded_shl(input.into());
        let after = match input {
            END => Side::Edge,
            _ if input_set & WORD != 0 => Side::Word,
            _ => Side::NonWord,
        };
        let mut stack = reached.to_vec();
        let mut next = Vec::new();
        self.transitions += 1;
        while let Some(id) = stack.pop() {
            if std::mem::replace(&mut self.visited[id as usize], self.transitions) == self.transitions {
                continue;
            }
            self.steps_left = self.steps_left.checked_sub(1)?;
            match self.pattern.states[id as usize] {
                State::Accept if input == END => next.push(ACCEPT),
                State::Char(set, to) if set & input_set != 0 => next.push(to),
                State::Assert(holds, to) if holds(*before, after) => stack.push(to),
                State::Split(first, second) => stack.extend([first, second]),
                _ => {}
            }
        }
        next.sort_unstable();
        next.dedup();
        let to = self.index_of((after, next.into()));
        self.states[usize::from(from)].1[usize::from(input)] = Some(to);
        Some(to)
    }

    fn index_of(&mut self, position: Position) -> u16 {
        *self.indexes.entry(position).or_insert_with_key(|position| {
            self.cache_bytes += size_of::<Transitions>() + size_of_val(&*position.1);
            self.states.push((position.clone(), [None; _]));
            // The cache holds about 8,000 states, and a name adds at most 32,768 before the next check of its size.
            (self.states.len() - 1) as u16
        })
    }
}
