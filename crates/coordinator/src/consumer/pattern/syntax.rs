//! Parses a pattern into a tree that describes only its effect on ASCII text.

use regex_syntax::ast::{
    self, AssertionKind, Ast, ClassAsciiKind, ClassPerlKind, ClassSet, ClassSetBinaryOpKind, ClassSetItem, Flag,
    RepetitionKind, RepetitionRange,
};
use regex_syntax::hir::translate::Translator;
use regex_syntax::hir::{Class, HirKind};

use super::{Assertion, CharSet, CompileSteps, Side};

/// The cost of looking up a Unicode class such as `\pL`, relative to compiling one character.
const UNICODE_CLASS_STEPS: usize = 250;

const DIGIT: CharSet = range('0', '9');
const UPPER: CharSet = range('A', 'Z');
const LOWER: CharSet = range('a', 'z');
const SPACE: CharSet = range('\t', '\r') | range(' ', ' ');
pub(super) const WORD: CharSet = DIGIT | UPPER | LOWER | range('_', '_');

pub(super) enum Node {
    Char(CharSet),
    Assert(Assertion),
    Concat(Vec<Node>),
    Alternation(Vec<Node>),
    Repeat { node: Box<Node>, min: u32, max: Option<u32> },
}

/// Parses a pattern, or returns the reason why it is invalid. The parser limits the depth of the tree to 250.
pub(super) fn parse(text: &str, steps: &mut CompileSteps) -> Result<Node, String> {
    let ast = ast::parse::Parser::new().parse(&expand_quoted_literals(text)).map_err(|e| e.kind().to_string())?;
    Converter { steps, ignores_case: false }.node(&ast)
}

/// Replaces RE2's `\Q...\E` literal sections, which the parser does not support, with escaped text.
fn expand_quoted_literals(pattern: &str) -> String {
    let mut out = String::with_capacity(pattern.len());
    let mut rest = pattern;
    while let Some(at) = rest.find('\\') {
        let (before, from) = rest.split_at(at);
        out.push_str(before);
        if let Some(quoted) = from.strip_prefix(r"\Q") {
            let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            regex_syntax::escape_into(literal, &mut out);
            rest = after;
        } else {
            let escape = from.char_indices().nth(2).map_or(from.len(), |(end, _)| end);
            out.push_str(&from[..escape]);
            rest = &from[escape..];
        }
    }
    out + rest
}

struct Converter<'a> {
    steps: &'a mut CompileSteps,
    /// Whether `(?i)` is in effect. The other flags concern line breaks and greediness, which cannot affect a match of
    /// an entire topic name.
    ignores_case: bool,
}

impl Converter<'_> {
    fn node(&mut self, ast: &Ast) -> Result<Node, String> {
        Ok(match ast {
            Ast::Empty(_) => Node::Concat(Vec::new()),
            Ast::Flags(set) => {
                self.set_flags(Some(&set.flags));
                Node::Concat(Vec::new())
            }
            Ast::Literal(literal) => Node::Char(self.finish(range(literal.c, literal.c), false)),
            Ast::Dot(_) => Node::Char(CharSet::MAX),
            Ast::Assertion(assertion) => Node::Assert(to_assertion(&assertion.kind)),
            Ast::ClassUnicode(class) => Node::Char(self.unicode_class(class)?),
            Ast::ClassPerl(class) => Node::Char(self.perl_class(class)),
            Ast::ClassBracketed(class) => Node::Char(self.bracketed_class(class)?),
            Ast::Repetition(repetition) => {
                let (min, max) = match repetition.op.kind {
                    RepetitionKind::ZeroOrOne => (0, Some(1)),
                    RepetitionKind::ZeroOrMore => (0, None),
                    RepetitionKind::OneOrMore => (1, None),
                    RepetitionKind::Range(RepetitionRange::Exactly(count)) => (count, Some(count)),
                    RepetitionKind::Range(RepetitionRange::AtLeast(min)) => (min, None),
                    RepetitionKind::Range(RepetitionRange::Bounded(min, max)) => (min, Some(max)),
                };
                Node::Repeat { node: Box::new(self.node(&repetition.ast)?), min, max }
            }
            Ast::Group(group) => {
                let outside = self.ignores_case;
                self.set_flags(group.flags());
                let node = self.node(&group.ast)?;
                self.ignores_case = outside;
                node
            }
            Ast::Alternation(alternation) => Node::Alternation(self.nodes(&alternation.asts)?),
            Ast::Concat(concat) => Node::Concat(self.nodes(&concat.asts)?),
        })
    }

    fn nodes(&mut self, asts: &[Ast]) -> Result<Vec<Node>, String> {
        asts.iter().map(|ast| self.node(ast)).collect()
    }

    fn set_flags(&mut self, flags: Option<&ast::Flags>) {
        let ignores_case = flags.and_then(|flags| flags.flag_state(Flag::CaseInsensitive));
        self.ignores_case = ignores_case.unwrap_or(self.ignores_case);
    }

    /// Applies case folding and then negation to a class.
    fn finish(&self, mut set: CharSet, is_negated: bool) -> CharSet {
        const CASE_DISTANCE: u8 = b'a' - b'A';
        if self.ignores_case {
            set |= ((set & UPPER) << CASE_DISTANCE) | ((set & LOWER) >> CASE_DISTANCE);
        }
        if is_negated { !set } else { set }
    }

    fn perl_class(&self, class: &ast::ClassPerl) -> CharSet {
        let set = match class.kind {
            ClassPerlKind::Digit => DIGIT,
            ClassPerlKind::Space => SPACE,
            ClassPerlKind::Word => WORD,
        };
        self.finish(set, class.negated)
    }

    fn unicode_class(&mut self, class: &ast::ClassUnicode) -> Result<CharSet, String> {
        self.steps.take(UNICODE_CLASS_STEPS)?;
        let hir = Translator::new().translate("", &Ast::class_unicode(class.clone()));
        let set = match hir.map_err(|e| e.kind().to_string())?.kind() {
            HirKind::Class(Class::Unicode(class)) => class.iter().fold(0, |set, r| set | range(r.start(), r.end())),
            // The class is empty or has a single character, which is not ASCII in any Unicode class.
            _ => 0,
        };
        Ok(self.finish(if class.is_negated() { !set } else { set }, class.is_negated()))
    }

    fn bracketed_class(&mut self, class: &ast::ClassBracketed) -> Result<CharSet, String> {
        let set = self.class_set(&class.kind)?;
        Ok(self.finish(set, class.negated))
    }

    fn class_set(&mut self, set: &ClassSet) -> Result<CharSet, String> {
        let operation = match set {
            ClassSet::Item(item) => return self.class_item(item),
            ClassSet::BinaryOp(operation) => operation,
        };
        let left = self.class_set(&operation.lhs)?;
        let right = self.class_set(&operation.rhs)?;
        Ok(match operation.kind {
            ClassSetBinaryOpKind::Intersection => left & right,
            ClassSetBinaryOpKind::Difference => left & !right,
            ClassSetBinaryOpKind::SymmetricDifference => left ^ right,
        })
    }

    fn class_item(&mut self, item: &ClassSetItem) -> Result<CharSet, String> {
        match item {
            ClassSetItem::Empty(_) => Ok(0),
            ClassSetItem::Literal(literal) => Ok(self.finish(range(literal.c, literal.c), false)),
            ClassSetItem::Range(bounds) => Ok(self.finish(range(bounds.start.c, bounds.end.c), false)),
            ClassSetItem::Ascii(class) => Ok(self.finish(posix_class(&class.kind), class.negated)),
            ClassSetItem::Unicode(class) => self.unicode_class(class),
            ClassSetItem::Perl(class) => Ok(self.perl_class(class)),
            ClassSetItem::Bracketed(class) => self.bracketed_class(class),
            ClassSetItem::Union(union) => union.items.iter().try_fold(0, |set, item| Ok(set | self.class_item(item)?)),
        }
    }
}

/// Returns the ASCII characters from `first` to `last`.
const fn range(first: char, last: char) -> CharSet {
    CharSet::MAX.unbounded_shl(first as u32) & !CharSet::MAX.unbounded_shl(last as u32 + 1)
}

fn posix_class(kind: &ClassAsciiKind) -> CharSet {
    match kind {
        ClassAsciiKind::Alnum => DIGIT | UPPER | LOWER,
        ClassAsciiKind::Alpha => UPPER | LOWER,
        ClassAsciiKind::Ascii => CharSet::MAX,
        ClassAsciiKind::Blank => range('\t', '\t') | range(' ', ' '),
        ClassAsciiKind::Cntrl => !range(' ', '~'),
        ClassAsciiKind::Digit => DIGIT,
        ClassAsciiKind::Graph => range('!', '~'),
        ClassAsciiKind::Lower => LOWER,
        ClassAsciiKind::Print => range(' ', '~'),
        ClassAsciiKind::Punct => range('!', '~') & !(DIGIT | UPPER | LOWER),
        ClassAsciiKind::Space => SPACE,
        ClassAsciiKind::Upper => UPPER,
        ClassAsciiKind::Word => WORD,
        ClassAsciiKind::Xdigit => DIGIT | range('A', 'F') | range('a', 'f'),
    }
}

fn to_assertion(kind: &AssertionKind) -> Assertion {
    use AssertionKind::*;
    match kind {
        StartLine | StartText => |before, _| before == Side::Edge,
        EndLine | EndText => |_, after| after == Side::Edge,
        WordBoundary => |before, after| (before == Side::Word) != (after == Side::Word),
        NotWordBoundary => |before, after| (before == Side::Word) == (after == Side::Word),
        WordBoundaryStart | WordBoundaryStartAngle => |before, after| before != Side::Word && after == Side::Word,
        WordBoundaryEnd | WordBoundaryEndAngle => |before, after| before == Side::Word && after != Side::Word,
        WordBoundaryStartHalf => |before, _| before != Side::Word,
        WordBoundaryEndHalf => |_, after| after != Side::Word,
    }
}
