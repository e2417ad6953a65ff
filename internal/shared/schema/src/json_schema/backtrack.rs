//! Matches patterns with look-around or back-references. It counts every instruction, because backtracking can take exponential time.
//!
//! The parser knows neither construct. Each arrives as a capture group, and a list of [`Group`]s gives its meaning.
//!
//! A search records the outcome of each loop at each position, unless it depends on a back-reference. So without
//! back-references, the work is proportional to the length of the text.

use std::{collections::HashMap, ptr};

use regex_automata::util::look::LookMatcher;
use regex_syntax::hir::{Capture, Class, ClassUnicode, Hir, HirKind, Look, Repetition};

/// A counted repetition is written out. Each part of the pattern then counts once for each copy.
const PARTS_MAX: usize = 100_000;
/// The linear engine follows as many positions of its pattern in a step.
const INSTRUCTIONS_PER_STEP: u64 = 32;
const UNSET: u32 = u32::MAX;

pub(super) enum Group<'a> {
    /// A capture group in the original pattern, with its name if it has one.
    Capture(Option<&'a str>),
    Around {
        is_behind: bool,
        is_negated: bool,
    },
    /// A back-reference by name or by number.
    Reference(&'a str),
}

#[derive(Default)]
pub(super) struct Program {
    instructions: Vec<Instruction>,
    classes: Vec<ClassUnicode>,
    loops: Vec<Loop>,
    /// A slot holds a position in the text: an end of a group, or the start of an iteration.
    slots: u16,
    /// The slots of groups come first.
    group_slots: u16,
}

/// The fork of a repetition without an upper bound.
#[derive(Clone, Copy)]
struct Loop {
    first: u16,
    second: u16,
    /// The slot of the nearest enclosing iteration that must prove its progress.
    outer_slot: Option<u16>,
}

#[derive(Clone, Copy)]
enum Instruction {
    Char(char),
    Class(u16),
    Look(Look),
    /// Tries the first target, and after a failure the second.
    Fork(u16, u16),
    Loop(u16),
    Jump(u16),
    Save(u16),
    /// Fails if the position is still the one in this slot.
    Progress(u16),
    /// Matches the text between the positions in this slot and in the next.
    Reference(u16),
    /// Its own program follows, up to `end`.
    Around {
        is_behind: bool,
        is_negated: bool,
        end: u16,
    },
    Match,
}

impl Program {
    /// `None` if the program is too large or needs a feature that we lack. Either way, it takes its effort from `bytes_left`.
    pub fn new(pattern: &Hir, groups: &[Group<'_>], bytes_left: &mut usize) -> Option<Self> {
        let captures = Vec::from_iter(groups.iter().enumerate().filter_map(|(index, it)| match it {
            Group::Capture(name) => Some((index, *name)),
            _ => None,
        }));
        let mut program = Self::default();
        let mut slots = HashMap::new();
        for (index, group) in groups.iter().enumerate() {
            if let Group::Reference(name) = group {
                let (target, _) = match name.parse::<usize>() {
                    Ok(number) => captures.get(number.checked_sub(1)?)?,
                    Err(_) => captures.iter().find(|it| it.1 == Some(name))?,
                };
                let slot = *slots.entry(*target).or_insert(program.take_slots(2)?);
                slots.insert(index, slot);
            }
        }
        program.group_slots = program.slots;
        let mut compiler =
            Compiler { program, groups, slots, classes: HashMap::new(), parts: 0, outer_slot: None };
        let outcome = compiler.part(pattern, false).and_then(|()| compiler.push(Instruction::Match));
        *bytes_left = bytes_left.saturating_sub(compiler.parts + compiler.program.memory());
        compiler.program.instructions.shrink_to_fit();
        outcome.map(|()| compiler.program)
    }

    /// Returns whether the text contains a match, and the steps taken. `None` if the steps or the memory do not suffice.
    pub fn search(&self, text: &str, steps_max: u64) -> Option<(bool, u64)> {
        u32::try_from(text.len()).ok()?;
        let allowance = steps_max.saturating_mul(INSTRUCTIONS_PER_STEP);
        let slots = vec![UNSET; self.slots.into()];
        let outcomes = Outcomes::new(self.loops.len(), text.len());
        let mut search =
            Search { program: self, text, slots, undos: Vec::new(), dependent_undos: 0, outcomes, allowance };
        search.spend(search.slots.len() / 8 + search.outcomes.bits.len() / 64)?;
        let last =
            if matches!(self.instructions[0], Instruction::Look(Look::Start)) { 0 } else { text.len() };
        let mut outcomes =
            (0..=last).filter(|&at| text.is_char_boundary(at)).map(|at| search.run(0, at, false));
        let is_match = outcomes.find(|it| *it != Some(false)).unwrap_or(Some(false))?;
        Some((is_match, (allowance - search.allowance).div_ceil(INSTRUCTIONS_PER_STEP)))
    }

    /// The most memory that a search in a text of this length takes.
    pub fn search_memory(text_bytes: usize) -> usize {
        undos_max(text_bytes) * size_of::<Undo>() + Outcomes::bytes_max(text_bytes)
    }

    pub fn memory(&self) -> usize {
        let classes: usize = self.classes.iter().map(|it| 64 + size_of_val(it.ranges())).sum();
        size_of_val(&self.instructions[..]) + size_of_val(&self.loops[..]) + classes
    }

    fn take_slots(&mut self, count: u16) -> Option<u16> {
        self.slots = self.slots.checked_add(count)?;
        Some(self.slots - count)
    }
}

struct Compiler<'a> {
    program: Program,
    groups: &'a [Group<'a>],
    /// By the index of a back-reference, or of a group that one refers to.
    slots: HashMap<usize, u16>,
    classes: HashMap<*const Hir, u16>,
    parts: usize,
    /// See [`Loop::outer_slot`].
    outer_slot: Option<u16>,
}

impl Compiler<'_> {
    /// A look-behind reads the text backward, so its parts come in reverse order.
    fn part(&mut self, part: &Hir, is_backward: bool) -> Option<()> {
        self.parts += 1;
        match part.kind() {
            _ if self.parts > PARTS_MAX => None,
            HirKind::Empty => Some(()),
            HirKind::Literal(literal) => in_order(str::from_utf8(&literal.0).ok()?.chars(), is_backward)
                .try_for_each(|it| self.push(Instruction::Char(it))),
            HirKind::Class(class) => {
                let next = u16::try_from(self.program.classes.len()).ok()?;
                let index = *self.classes.entry(ptr::from_ref(part)).or_insert(next);
                if index == next {
                    self.program.classes.push(match class {
                        Class::Unicode(it) => it.clone(),
                        Class::Bytes(it) => it.to_unicode_class()?,
                    });
                }
                self.push(Instruction::Class(index))
            }
            HirKind::Look(look) => holds(*look, "", 0).and_then(|_| self.push(Instruction::Look(*look))),
            HirKind::Concat(parts) => {
                in_order(parts.iter(), is_backward).try_for_each(|it| self.part(it, is_backward))
            }
            HirKind::Alternation(parts) => self.alternation(parts, is_backward),
            HirKind::Repetition(it) => self.repetition(it, is_backward),
            HirKind::Capture(it) => self.group(it, is_backward),
        }
    }

    fn alternation(&mut self, parts: &[Hir], is_backward: bool) -> Option<()> {
        let (last, others) = parts.split_last()?;
        let mut jumps = Vec::new();
        for part in others {
            let fork = self.reserve()?;
            self.part(part, is_backward)?;
            jumps.push(self.reserve()?);
            self.set(fork, Instruction::Fork(fork + 1, self.end()));
        }
        self.part(last, is_backward)?;
        jumps.into_iter().for_each(|at| self.set(at, Instruction::Jump(self.end())));
        Some(())
    }

    fn repetition(
        &mut self,
        Repetition { min, max, greedy, sub }: &Repetition,
        is_backward: bool,
    ) -> Option<()> {
        let mut captures = Vec::new();
        self.find_captures(sub, &mut captures);
        // In ECMAScript, each iteration begins with empty groups.
        let iteration = |this: &mut Self| {
            captures.iter().try_for_each(|slot| this.push(Instruction::Save(*slot)))?;
            this.part(sub, is_backward)
        };
        (0..*min).try_for_each(|_| iteration(self))?;
        let slot =
            if max.is_none() && self.may_be_empty(sub) { Some(self.program.take_slots(1)?) } else { None };
        let mut forks = Vec::new();
        let outer_slot = self.outer_slot;
        self.outer_slot = slot.or(outer_slot);
        for _ in 0..max.map_or(1, |max| max - min) {
            forks.push(self.reserve()?);
            self.push_if(slot.map(Instruction::Save))?;
            iteration(self)?;
            self.push_if(slot.map(Instruction::Progress))?;
            self.push_if(max.is_none().then_some(Instruction::Jump(forks[0])))?;
        }
        self.outer_slot = outer_slot;
        for at in forks {
            let (first, second) = if *greedy { (at + 1, self.end()) } else { (self.end(), at + 1) };
            if max.is_some() {
                self.set(at, Instruction::Fork(first, second));
            } else {
                self.set(at, Instruction::Loop(self.program.loops.len() as u16));
                self.program.loops.push(Loop { first, second, outer_slot });
            }
        }
        Some(())
    }

    fn group(&mut self, Capture { index, sub, .. }: &Capture, is_backward: bool) -> Option<()> {
        let index = *index as usize - 1;
        let slot = self.slots.get(&index).copied();
        match *self.groups.get(index)? {
            Group::Capture(_) => {
                self.push_if(slot.map(|it| Instruction::Save(it + u16::from(is_backward))))?;
                self.part(sub, is_backward)?;
                self.push_if(slot.map(|it| Instruction::Save(it + u16::from(!is_backward))))
            }
            Group::Around { is_behind, is_negated } => {
                let start = self.reserve()?;
                let outer_slot = self.outer_slot.take();
                self.part(sub, is_behind)?;
                self.outer_slot = outer_slot;
                self.push(Instruction::Match)?;
                self.set(start, Instruction::Around { is_behind, is_negated, end: self.end() });
                Some(())
            }
            Group::Reference(_) => self.push(Instruction::Reference(slot?)),
        }
    }

    /// Adds the slots of the groups in `part` that a back-reference needs.
    fn find_captures(&mut self, part: &Hir, found: &mut Vec<u16>) {
        if self.slots.is_empty() {
            return;
        }
        self.parts += 1;
        if let HirKind::Capture(Capture { index, .. }) = part.kind()
            && let Some(Group::Capture(_)) = self.groups.get(*index as usize - 1)
            && let Some(&slot) = self.slots.get(&(*index as usize - 1))
        {
            found.extend([slot, slot + 1]);
        }
        part.kind().subs().iter().for_each(|it| self.find_captures(it, found));
    }

    fn may_be_empty(&self, part: &Hir) -> bool {
        match part.kind() {
            HirKind::Literal(_) | HirKind::Class(_) => false,
            HirKind::Repetition(it) if it.min == 0 => true,
            HirKind::Capture(it)
                if !matches!(self.groups.get(it.index as usize - 1), Some(Group::Capture(_))) =>
            {
                true
            }
            HirKind::Alternation(parts) => parts.iter().any(|it| self.may_be_empty(it)),
            other => other.subs().iter().all(|it| self.may_be_empty(it)),
        }
    }

    fn end(&self) -> u16 {
        self.program.instructions.len() as u16
    }

    fn push(&mut self, instruction: Instruction) -> Option<()> {
        (self.end() < u16::MAX).then(|| self.program.instructions.push(instruction))
    }

    fn push_if(&mut self, instruction: Option<Instruction>) -> Option<()> {
        instruction.map_or(Some(()), |it| self.push(it))
    }

    /// Leaves room for an instruction whose target is not known yet.
    fn reserve(&mut self) -> Option<u16> {
        self.push(Instruction::Match).map(|()| self.end() - 1)
    }

    fn set(&mut self, at: u16, instruction: Instruction) {
        self.program.instructions[usize::from(at)] = instruction;
    }
}

struct Search<'a> {
    program: &'a Program,
    text: &'a str,
    slots: Vec<u32>,
    undos: Vec<Undo>,
    /// The first undos have led to a back-reference, so their outcomes depend on the groups.
    dependent_undos: usize,
    outcomes: Outcomes,
    /// The instructions left.
    allowance: u64,
}

/// An action after a failure.
#[derive(Clone, Copy)]
enum Undo {
    Resume {
        next: u16,
        at: u32,
    },
    Restore {
        slot: u16,
        at: u32,
    },
    /// A visit of a loop that tries its first or its second target. It also stands for equal visits at `earlier` adjacent
    /// characters, so that `.*` takes little memory.
    Visit {
        /// Twice the index of the loop, plus one for its second target. A further field would make each undo larger.
        branch: u16,
        at: u32,
        earlier: u8,
    },
}

/// Two bits for each loop and position: whether the outcome is known, and whether it is a match.
struct Outcomes {
    /// It lacks the last loops if they exceed the memory.
    bits: Vec<u8>,
    bytes_per_loop: usize,
}

impl Outcomes {
    fn new(loops: usize, text_bytes: usize) -> Self {
        let bytes_per_loop = text_bytes / 4 + 1;
        Self { bits: vec![0; (loops * bytes_per_loop).min(Self::bytes_max(text_bytes))], bytes_per_loop }
    }

    fn bytes_max(text_bytes: usize) -> usize {
        (32 * text_bytes).clamp(64 << 10, 8 << 20)
    }

    fn get(&self, index: u16, at: usize) -> Option<bool> {
        let bits = self.bits.get(usize::from(index) * self.bytes_per_loop + at / 4)? >> (at % 4 * 2);
        (bits & 2 != 0).then_some(bits & 1 != 0)
    }

    fn set(&mut self, index: u16, at: usize, is_match: bool) {
        if let Some(bits) = self.bits.get_mut(usize::from(index) * self.bytes_per_loop + at / 4) {
            *bits |= (2 | u8::from(is_match)) << (at % 4 * 2);
        }
    }
}

impl Search<'_> {
    /// Only a look-around recurses, and the parser limits their nesting.
    fn run(&mut self, mut next: u16, mut at: usize, is_backward: bool) -> Option<bool> {
        let base = self.undos.len();
        let text = self.text;
        loop {
            self.spend(1)?;
            let instruction = self.program.instructions[usize::from(next)];
            next += 1;
            let char =
                || if is_backward { text[..at].chars().next_back() } else { text[at..].chars().next() };
            let matched_bytes = match instruction {
                Instruction::Char(expected) => char().filter(|&it| it == expected).map(char::len_utf8),
                Instruction::Class(index) => char()
                    .filter(|&it| contains(&self.program.classes[usize::from(index)], it))
                    .map(char::len_utf8),
                Instruction::Look(look) => holds(look, text, at)?.then_some(0),
                Instruction::Fork(first, second) => {
                    self.remember(Undo::Resume { next: second, at: at as u32 })?;
                    next = first;
                    continue;
                }
                Instruction::Loop(index) => {
                    let Loop { first, second, outer_slot } = self.program.loops[usize::from(index)];
                    next = first;
                    match self.outcomes.get(index, at) {
                        // The outcome may differ while the enclosing iteration is empty.
                        _ if outer_slot.is_some_and(|it| self.position(it) == at) => {
                            self.remember(Undo::Resume { next: second, at: at as u32 })?;
                            continue;
                        }
                        None => {
                            self.visit(2 * index, at, is_backward)?;
                            continue;
                        }
                        Some(true) => return self.finish_around(base, is_backward).map(|()| true),
                        Some(false) => None,
                    }
                }
                Instruction::Jump(target) => {
                    next = target;
                    continue;
                }
                Instruction::Save(slot) => {
                    self.remember(Undo::Restore { slot, at: self.slots[usize::from(slot)] })?;
                    self.slots[usize::from(slot)] = at as u32;
                    continue;
                }
                Instruction::Progress(slot) => (self.position(slot) != at).then_some(0),
                Instruction::Reference(slot) => {
                    self.dependent_undos = self.undos.len();
                    // In ECMAScript, a group that has not matched is empty.
                    let group = text.get(self.position(slot)..self.position(slot + 1)).unwrap_or_default();
                    self.spend(group.len() / 32)?;
                    let is_equal =
                        if is_backward { text[..at].ends_with(group) } else { text[at..].starts_with(group) };
                    is_equal.then_some(group.len())
                }
                Instruction::Around { is_behind, is_negated, end } => {
                    let is_match = self.run(next, at, is_behind)?;
                    next = end;
                    (is_match != is_negated).then_some(0)
                }
                Instruction::Match if usize::from(next) == self.program.instructions.len() => {
                    return Some(true);
                }
                Instruction::Match => return self.finish_around(base, is_backward).map(|()| true),
            };
            match matched_bytes {
                Some(bytes) => at = if is_backward { at - bytes } else { at + bytes },
                None if let Some(alternative) = self.backtrack(base, is_backward)? => {
                    (next, at) = alternative
                }
                None => return Some(false),
            }
        }
    }

    /// Returns the instruction and the position of the latest alternative above `base`, if there is one.
    fn backtrack(&mut self, base: usize, is_backward: bool) -> Option<Option<(u16, usize)>> {
        while self.undos.len() > base {
            let is_independent = self.undos.len() > self.dependent_undos;
            match self.pop(is_backward)? {
                Undo::Resume { next, at } => return Some(Some((next, at as usize))),
                Undo::Restore { slot, at } => self.slots[usize::from(slot)] = at,
                Undo::Visit { branch, at, .. } if branch % 2 == 0 => {
                    if is_independent {
                        self.visit(branch + 1, at as usize, is_backward)?;
                    }
                    return Some(Some((self.program.loops[usize::from(branch / 2)].second, at as usize)));
                }
                Undo::Visit { branch, at, .. } if is_independent => {
                    self.outcomes.set(branch / 2, at as usize, false)
                }
                Undo::Visit { .. } => {}
            }
        }
        Some(None)
    }

    /// Ends a look-around that has matched. A later failure does not return into it, but restores its groups.
    fn finish_around(&mut self, base: usize, is_backward: bool) -> Option<()> {
        let group_slots = self.program.group_slots;
        let sets_group = |it: &Undo| matches!(it, Undo::Restore { slot, .. } if *slot < group_slots);
        // A recorded match would skip the instructions that set a group.
        while self.undos.len() > base.max(self.dependent_undos) && !sets_group(self.undos.last()?) {
            if let Undo::Visit { branch, at, .. } = self.pop(is_backward)? {
                self.outcomes.set(branch / 2, at as usize, true);
            }
        }
        self.spend((self.undos.len() - base) / 4)?;
        self.undos.extract_if(base.., |it| !sets_group(it)).for_each(drop);
        self.dependent_undos = self.dependent_undos.min(self.undos.len());
        Some(())
    }

    fn visit(&mut self, branch: u16, at: usize, is_backward: bool) -> Option<()> {
        if let Some(Undo::Visit { branch: last_branch, at: last_at, earlier }) = self.undos.last_mut()
            && *last_branch == branch
            && *earlier < u8::MAX
            && *last_at == previous(self.text, at, is_backward)
        {
            *last_at = at as u32;
            *earlier += 1;
            return Some(());
        }
        self.remember(Undo::Visit { branch, at: at as u32, earlier: 0 })
    }

    /// Takes the last undo, or the last of the visits that it stands for.
    fn pop(&mut self, is_backward: bool) -> Option<Undo> {
        let last = *self.undos.last()?;
        if let Some(Undo::Visit { at, earlier, .. }) = self.undos.last_mut()
            && *earlier > 0
        {
            *at = previous(self.text, *at as usize, is_backward);
            *earlier -= 1;
        } else {
            self.undos.pop();
            self.dependent_undos = self.dependent_undos.min(self.undos.len());
        }
        Some(last)
    }

    fn position(&self, slot: u16) -> usize {
        self.slots[usize::from(slot)] as usize
    }

    fn remember(&mut self, undo: Undo) -> Option<()> {
        (self.undos.len() < undos_max(self.text.len())).then(|| self.undos.push(undo))
    }

    fn spend(&mut self, instructions: usize) -> Option<()> {
        self.allowance = self.allowance.checked_sub(instructions as u64)?;
        Some(())
    }
}

/// They take up to 16 MiB. A repeated group needs a few for each iteration.
fn undos_max(text_bytes: usize) -> usize {
    (16 * text_bytes).clamp(64 << 10, 2 << 20)
}

/// The position one character earlier in the direction of reading.
fn previous(text: &str, at: usize, is_backward: bool) -> u32 {
    (if is_backward {
        text.ceil_char_boundary(at + 1)
    } else {
        text.floor_char_boundary(at.saturating_sub(1))
    }) as u32
}

fn in_order<T>(mut items: impl DoubleEndedIterator<Item = T>, is_backward: bool) -> impl Iterator<Item = T> {
    std::iter::from_fn(move || if is_backward { items.next_back() } else { items.next() })
}

fn contains(class: &ClassUnicode, char: char) -> bool {
    let ranges = class.ranges();
    ranges.get(ranges.partition_point(|it| it.end() < char)).is_some_and(|it| it.start() <= char)
}

/// `None` for an assertion that ECMAScript lacks.
fn holds(look: Look, text: &str, at: usize) -> Option<bool> {
    let matcher = LookMatcher::new();
    let text = text.as_bytes();
    Some(match look {
        Look::Start => at == 0,
        Look::End => at == text.len(),
        Look::StartLF => matcher.is_start_lf(text, at),
        Look::EndLF => matcher.is_end_lf(text, at),
        Look::WordAscii => matcher.is_word_ascii(text, at),
        Look::WordAsciiNegate => matcher.is_word_ascii_negate(text, at),
        _ => return None,
    })
}
