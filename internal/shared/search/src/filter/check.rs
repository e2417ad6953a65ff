//! Checks a parsed filter, and gives it its functions.
//!
//! Nothing that is allowed here builds a value that is larger than its input. So the work for a record is at most its size times
//! the size of the filter.

use std::{cmp::Ordering, ops::RangeInclusive, sync::Mutex};

use jmespath::{Context, DEFAULT_RUNTIME, Rcvar, Runtime, Variable, ast::Ast};

use super::{
    FIELDS, Field, Filter, VALUE_BYTES,
    compare::{compare, extreme, is_equal},
    number, source,
};
use crate::{choose, parse_time, pattern::Matcher};

const DEPTH_MAX: usize = 128;
const REGEXES_MAX: usize = 8;

/// The functions, with their numbers of arguments.
const FUNCTIONS: [(&str, RangeInclusive<usize>); 17] = [
    ("abs", 1..=1),
    ("avg", 1..=1),
    ("ceil", 1..=1),
    ("contains", 2..=2),
    ("ends_with", 2..=2),
    ("floor", 1..=1),
    ("keys", 1..=1),
    ("length", 1..=1),
    ("matches", 2..=2),
    ("max", 1..=1),
    ("min", 1..=1),
    ("not_null", 1..=usize::MAX),
    ("starts_with", 2..=2),
    ("sum", 1..=1),
    ("to_number", 1..=1),
    ("type", 1..=1),
    ("values", 1..=1),
];

pub(super) fn checked(mut condition: Ast) -> Result<Filter, String> {
    let runtime = Runtime::new();
    let memory = source::BYTES_MAX * VALUE_BYTES;
    let filter = Filter {
        condition: Ast::Identity { offset: 0 },
        runtime,
        fields: Vec::new(),
        members: Some(Vec::new()),
        memory,
    };
    let mut checker = Checker { filter, functions: 0, regexes: 0 };
    checker.check(&mut condition, true, 0)?;
    Ok(Filter { condition, ..checker.filter })
}

struct Checker {
    filter: Filter,
    functions: usize,
    regexes: usize,
}

impl Checker {
    /// `is_of_record` says whether the node applies to the record itself, and not to a part of it.
    fn check(&mut self, node: &mut Ast, is_of_record: bool, depth: usize) -> Result<(), String> {
        if depth > DEPTH_MAX {
            return Err(format!(
                "a filter may have {DEPTH_MAX} levels; contains(['a', 'b'], key) tests many values"
            ));
        }
        let depth = depth + 1;
        match node {
            Ast::Field { name, .. } if is_of_record => {
                let field = choose(&FIELDS, name).map_err(|words| {
                    format!("a record has no field {name:?}; write value.{name}, or '{name}' for a string, or {words}")
                })?;
                self.filter.fields.push(field);
                self.filter.members.take_if(|_| field == Field::Value);
            }
            Ast::Subexpr { lhs, rhs, .. }
                if is_of_record
                    && first_name(lhs) == Some("value")
                    && matches!(**lhs, Ast::Field { .. })
                    && let Some(name) = first_name(rhs) =>
            {
                self.filter.fields.push(Field::Value);
                self.filter.members.iter_mut().for_each(|names| names.push(name.into()));
                self.check(rhs, false, depth)?;
            }
            Ast::Identity { .. } if is_of_record => return Err("start with a field, such as value".into()),
            Ast::Field { .. } | Ast::Identity { .. } | Ast::Index { .. } => {}
            Ast::Literal { value, .. } if !value.is_array() && !value.is_object() => {}
            Ast::Not { node, .. } | Ast::Flatten { node, .. } | Ast::ObjectValues { node, .. } => {
                self.check(node, is_of_record, depth)?;
            }
            Ast::And { lhs, rhs, .. }
            | Ast::Or { lhs, rhs, .. }
            | Ast::Condition { predicate: lhs, then: rhs, .. } => {
                self.check(lhs, is_of_record, depth)?;
                self.check(rhs, is_of_record, depth)?;
            }
            Ast::Subexpr { lhs, rhs, .. } | Ast::Projection { lhs, rhs, .. } => {
                self.check(lhs, is_of_record, depth)?;
                self.check(rhs, false, depth)?;
            }
            Ast::Comparison { comparator, lhs, rhs, offset } => {
                self.check_operand(lhs, is_of_record, depth)?;
                self.check_operand(rhs, is_of_record, depth)?;
                if is_of_record {
                    convert_time(lhs, rhs).and(convert_time(rhs, lhs))?;
                }
                check_types(lhs, rhs, is_of_record).and(check_types(rhs, lhs, is_of_record))?;
                let comparator = comparator.clone();
                let name = self.add(move |args, _| compare(&args[0], &comparator, &args[1]).map(truth));
                *node = Ast::Function { offset: *offset, name, args: vec![(**lhs).clone(), (**rhs).clone()] };
            }
            Ast::Function { name, args, .. } => {
                let check = if name == "contains" { Self::check_operand } else { Self::check };
                args.iter_mut().try_for_each(|it| check(self, it, is_of_record, depth))?;
                *name = self.function(name, args)?;
            }
            Ast::Literal { .. }
            | Ast::MultiList { .. }
            | Ast::MultiHash { .. }
            | Ast::Expref { .. }
            | Ast::Slice { .. } => {
                return Err(
                    "a filter cannot build lists, objects or slices, except constants that it compares"
                        .into(),
                );
            }
        }
        widen_negation(node);
        Ok(())
    }

    /// Only here may a constant be a list or an object. Elsewhere, loops over constants could multiply the work.
    fn check_operand(&mut self, node: &mut Ast, is_of_record: bool, depth: usize) -> Result<(), String> {
        if let Ast::MultiList { offset, elements } = node
            && let Some(values) = elements.iter().map(|it| constant(it).cloned()).collect()
        {
            *node = Ast::Literal { offset: *offset, value: Variable::Array(values).into() };
        }
        if constant(node).is_some() { Ok(()) } else { self.check(node, is_of_record, depth) }
    }

    /// Adds the function for a call, and returns its new name.
    fn function(&mut self, name: &str, args: &[Ast]) -> Result<String, String> {
        let Some((name, counts)) = FUNCTIONS.iter().find(|it| it.0 == name).cloned() else {
            return Err(format!(
                "a filter has no function {name}, but {}",
                FUNCTIONS.map(|it| it.0).join(", ")
            ));
        };
        if !counts.contains(&args.len()) {
            return Err(format!("the function {name} cannot take {} arguments", args.len()));
        }
        Ok(match name {
            "matches" => {
                self.regexes += 1;
                let source = constant(&args[1])
                    .and_then(|it| number::text(it))
                    .filter(|_| self.regexes <= REGEXES_MAX);
                let source =
                    source.ok_or(format!("write matches(FIELD, 'REGEX'), at most {REGEXES_MAX} times"))?;
                let regex = Matcher::guarded(source, false)?;
                self.filter.memory += regex.memory();
                let regex = Mutex::new(regex);
                self.add(move |args, _| {
                    Some(truth(regex.lock().ok()?.is_in(number::text(&args[0])?.as_bytes())))
                })
            }
            "contains" => self.add(|args, _| match &*args[0] {
                Variable::Array(items) => Some(truth(items.iter().any(|it| is_equal(it, &args[1])))),
                text => Some(truth(number::text(text)?.contains(number::text(&args[1])?))),
            }),
            "max" => self.add(|args, _| extreme(&args[0], Ordering::Greater)),
            "min" => self.add(|args, _| extreme(&args[0], Ordering::Less)),
            "not_null" => self.add(|args, _| args.iter().find(|it| !it.is_null()).cloned()),
            "to_number" => self.add(move |args, context| {
                number::as_long(&args[0])
                    .or_else(|| DEFAULT_RUNTIME.get_function(name)?.evaluate(args, context).ok())
            }),
            _ => self.add(move |args, context| {
                let function = DEFAULT_RUNTIME.get_function(name)?;
                match args {
                    [only] => function.evaluate(&[number::rounded(only)], context).ok(),
                    // These are `starts_with` and `ends_with`.
                    _ if args.iter().any(|it| number::text(it).is_none()) => None,
                    _ => function.evaluate(args, context).ok(),
                }
            }),
        })
    }

    /// Records differ in their fields. So an argument of the wrong type gives null, and the rest of the filter still counts.
    fn add(
        &mut self,
        function: impl Fn(&[Rcvar], &mut Context<'_>) -> Option<Rcvar> + Send + Sync + 'static,
    ) -> String {
        self.functions += 1;
        let name = self.functions.to_string();
        let or_null = move |args: &[Rcvar], context: &mut Context<'_>| {
            Ok(function(args, context).unwrap_or_else(|| Variable::Null.into()))
        };
        self.filter.runtime.register_function(&name, Box::new(or_null));
        name
    }
}

/// Gives a constant that is compared with the record's timestamp in milliseconds.
fn convert_time(node: &Ast, other: &mut Ast) -> Result<(), String> {
    if matches!(node, Ast::Field { name, .. } if name == "timestamp")
        && let Ast::Literal { value, .. } = other
        && let Some(text) = number::text(value)
            .map(String::from)
            .or_else(|| number::rounded(value).as_number().map(|it| it.floor().to_string()))
    {
        *value = Variable::Number(parse_time(&text)?.into()).into();
    }
    Ok(())
}

/// Refuses a comparison with a constant that has the same result for every record.
fn check_types(node: &Ast, other: &Ast, is_of_record: bool) -> Result<(), String> {
    let Some(value) = constant(other).filter(|it| !it.is_array() && !it.is_null()) else { return Ok(()) };
    let is_word = number::text(value).is_some_and(|it| it.parse::<f64>().is_err());
    match node {
        Ast::Field { name, .. } if is_of_record && is_word => match name.as_str() {
            "partition" | "offset" => Err(format!("{name} is a number, so compare it with a number")),
            _ => Ok(()),
        },
        Ast::Projection { .. } => {
            Err("a list cannot be compared with one value; test its items, as in value.items[?price > 100]"
                .into())
        }
        Ast::Subexpr { rhs, .. } => check_types(rhs, other, false),
        _ => Ok(()),
    }
}

/// JMESPath reads `!value.paid` as a field of `!value`, which is always null. People mean `!(value.paid)`.
fn widen_negation(node: &mut Ast) {
    if let Ast::Subexpr { lhs: start, .. }
    | Ast::Projection { lhs: start, .. }
    | Ast::Flatten { node: start, .. }
    | Ast::ObjectValues { node: start, .. } = node
        && let Ast::Not { offset, node: negated } = &**start
    {
        let offset = *offset;
        *start = negated.clone();
        widen_negation(node);
        *node = Ast::Not { offset, node: Box::new(node.clone()) };
    }
}

/// The name with which a path starts.
fn first_name(path: &Ast) -> Option<&str> {
    match path {
        Ast::Field { name, .. } => Some(name),
        Ast::Subexpr { lhs: start, .. }
        | Ast::Projection { lhs: start, .. }
        | Ast::Flatten { node: start, .. } => first_name(start),
        _ => None,
    }
}

fn constant(node: &Ast) -> Option<&Rcvar> {
    if let Ast::Literal { value, .. } = node { Some(value) } else { None }
}

fn truth(value: bool) -> Rcvar {
    Variable::Bool(value).into()
}
