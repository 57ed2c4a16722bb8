//! Prints a compiled file as .proto text, with fully qualified names and without comments.
//!
//! Invariant: every message except a map entry has the same message index in the text as in the file. A map or group field implicitly
//! declares a nested message at its position, so the other nested messages are interleaved with the fields to preserve their order.

use std::collections::{HashMap, HashSet, VecDeque};

use super::{
    compile::CompiledFile,
    error::{ErrorKind, Position, Result},
    literal::quoted,
    options,
    pool::{
        Edition, Enum, FIELD_NUMBER_MAX, Field, ImportKind, Kind, Label, Members, Message, Pool, Reserved,
        Service, Visibility, camel_case,
    },
};
use crate::limits::CLOSURE_BYTES_MAX;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// Like `Canonical`, but in proto2 and proto3, a map entry that precedes a nested message is printed as an explicit message, because
    /// Confluent's Java client counts only explicit messages in its indexes.
    Stored,
    /// Declarations are printed in the order of the file.
    Canonical,
    /// Imports, fields, enums, enum values, extensions and reservations are sorted.
    Normalized,
    /// Like `Canonical`, but without the orders that Confluent's Java client changes: oneofs follow the other fields, imports are grouped
    /// by kind, and enums and extensions are sorted. This text is only compared, so it may drop the positions of map entries, which that
    /// client does not count when it normalizes.
    Lookup { keeps_entry_positions: bool },
}

pub(super) fn file(compiled: &CompiledFile, style: Style) -> Result<String> {
    let (pool, file) = (&compiled.pool, compiled.file());
    let mut printer = Printer { pool, edition: file.edition, style, out: String::new(), depth: 0 };
    printer.line(match file.edition {
        Edition::Proto2 => r#"syntax = "proto2";"#,
        Edition::Proto3 => r#"syntax = "proto3";"#,
        Edition::Edition2023 => r#"edition = "2023";"#,
        Edition::Edition2024 => r#"edition = "2024";"#,
        Edition::Edition2026 => r#"edition = "2026";"#,
    });
    if !file.package.is_empty() {
        printer.line(&format!("package {};", file.package));
    }
    let mut imports: Vec<_> = file.imports.iter().collect();
    printer.sort_if_normalized(&mut imports, |(_, name)| name.clone());
    imports.sort_by_key(|(kind, _)| *kind == ImportKind::Option);
    if matches!(style, Style::Lookup { .. }) {
        imports.sort_by_key(|(kind, _)| *kind as u8);
    }
    printer.blank_line();
    for (kind, name) in imports {
        let modifier = match kind {
            ImportKind::Plain => "",
            ImportKind::Public => "public ",
            ImportKind::Weak => "weak ",
            ImportKind::Option => "option ",
        };
        printer.line(&format!("import {modifier}{};", quoted(name.as_bytes())));
    }
    printer.blank_line();
    printer.print_option_statements(file.options)?;
    let mut scope = printer.scope(&file.members, &[]);
    printer.print_remaining(&mut scope, &file.members)?;
    file.services.iter().try_for_each(|service| printer.print_service(service))?;
    Ok(printer.out.trim_end().to_owned() + "\n")
}

/// The declaration that introduces one of the messages in a scope: a `message`, a group extension, a map field or a group field.
enum MessageDeclaration<'a> {
    Message(&'a Message),
    Extension(&'a Field),
    /// Any map field. Records never refer to a map entry by index, so entries may swap positions with each other.
    Map,
    /// The group field with this number.
    Group(i32),
}

/// The declarations of a file or message that remain to be printed.
struct PendingDeclarations<'a> {
    slots: VecDeque<MessageDeclaration<'a>>,
    /// The numbers of the fields that are printed as `map<…>`.
    maps: HashSet<i32>,
    extensions: Vec<&'a Field>,
}

struct Printer<'a> {
    pool: &'a Pool,
    edition: Edition,
    style: Style,
    out: String,
    depth: usize,
}

impl<'a> Printer<'a> {
    fn line(&mut self, line: &str) {
        self.out.extend([&"  ".repeat(self.depth), line, "\n"]);
    }

    fn blank_line(&mut self) {
        if self.depth == 0 && !self.out.ends_with("\n\n") {
            self.out.push('\n');
        }
    }

    /// Prints a block that starts with the statements of these options, if it has any.
    fn block(
        &mut self,
        head: &str,
        options: Option<usize>,
        body: &mut dyn FnMut(&mut Self) -> Result,
    ) -> Result {
        self.blank_line();
        self.line(&format!("{head} {{"));
        self.depth += 1;
        options.into_iter().try_for_each(|options| self.print_option_statements(options))?;
        body(self)?;
        self.depth -= 1;
        self.line("}");
        Ok(())
    }

    fn sort_if_normalized<T, K: Ord>(&self, items: &mut [T], key: impl FnMut(&T) -> K) {
        if self.style == Style::Normalized {
            items.sort_by_cached_key(key);
        }
    }

    /// Sorts enums or extensions, whose order affects no record.
    fn sort_declarations<T, K: Ord>(&self, items: &mut [T], key: impl FnMut(&T) -> K) {
        if matches!(self.style, Style::Normalized | Style::Lookup { .. }) {
            items.sort_by_cached_key(key);
        }
    }

    /// Sorts fields as the style requires. Groups declare messages, so their order must stay.
    fn sort_fields(&self, fields: &mut [&Field]) {
        match self.style {
            _ if fields.iter().any(|field| field.is_group) => {}
            Style::Lookup { .. } => fields.sort_by_key(|field| field.oneof.is_some()),
            _ => self.sort_if_normalized(fields, |field| field.number),
        }
    }

    fn keeps_entry_positions(&self) -> bool {
        self.style != Style::Lookup { keeps_entry_positions: false }
    }

    /// Formats the options of a declaration. Every declaration passes through here, so this also enforces the limit on the output's size.
    fn format_options(&self, options: usize) -> Result<Vec<String>> {
        if self.out.len() > CLOSURE_BYTES_MAX {
            return Err(ErrorKind::TooLargeToPrint.into());
        }
        options::format_assignments(self.pool, options)
    }

    fn print_option_statements(&mut self, options: usize) -> Result {
        self.format_options(options)?.iter().for_each(|option| self.line(&format!("option {option};")));
        Ok(())
    }

    fn scope(&self, members: &Members, fields: &[&'a Field]) -> PendingDeclarations<'a> {
        let pool = self.pool;
        let by_message =
            |field: &'a Field| if let Kind::Message(id) = field.kind { Some((id, field)) } else { None };
        let declaring = fields.iter().copied().filter(|field| field.is_group || self.is_plain_map(field));
        let declaring: HashMap<_, _> = declaring.filter_map(by_message).collect();
        let mut extensions: Vec<_> = members.extensions.iter().map(|id| &pool.fields[*id]).collect();
        let is_group = |field: &mut &Field| field.is_group && matches!(field.kind, Kind::Message(_));
        let mut extending: HashMap<_, _> =
            extensions.extract_if(.., is_group).filter_map(by_message).collect();
        let last_named = (members.messages.iter().rposition(|id| !pool.is_map_entry(*id)))
            .filter(|_| self.style == Style::Stored && !self.edition.has_features());
        let mut maps = HashSet::new();
        let slots = members.messages.iter().enumerate().map(|(index, id)| match declaring.get(id) {
            Some(field) if field.is_group => MessageDeclaration::Group(field.number),
            Some(field) if last_named.is_none_or(|last| last < index) => {
                maps.insert(field.number);
                MessageDeclaration::Map
            }
            _ => extending
                .remove(id)
                .map_or(MessageDeclaration::Message(&pool.messages[*id]), MessageDeclaration::Extension),
        });
        let slots = slots
            .filter(|slot| self.keeps_entry_positions() || !matches!(slot, MessageDeclaration::Map))
            .collect();
        extensions.extend(extending.into_values());
        self.sort_declarations(&mut extensions, |field| {
            (&pool.messages[field.container].full_name, field.number)
        });
        PendingDeclarations { slots, maps, extensions }
    }

    /// Returns whether `map<…>` syntax reproduces this field and its entry message exactly. In editions, the entry's fields have copies of
    /// the field's features.
    fn is_plain_map(&self, field: &Field) -> bool {
        let Some(entry) = self.pool.map_entry_of(field) else { return false };
        let (parts, Members { messages, enums, extensions }) = (self.pool.fields_of(entry), &entry.members);
        let is_plain = |part: &&Field| {
            let options = &self.pool.options[part.options];
            let lacks_options = options.values.fields.is_empty() && options.written.is_empty();
            part.default.is_none() && (lacks_options || self.edition.has_features())
        };
        entry.name == camel_case(&field.name, true) + "Entry"
            && parts.iter().map(|part| part.name.as_str()).eq(["key", "value"])
            && parts.iter().all(is_plain)
            && messages.len() + enums.len() + extensions.len() == 0
    }

    /// Prints the pending messages of a scope, up to the next one that a map or group field declares.
    fn print_messages(&mut self, scope: &mut PendingDeclarations<'a>) -> Result {
        loop {
            match scope.slots.front() {
                Some(MessageDeclaration::Message(message)) => {
                    self.print_message(
                        &format!("{}message {}", keyword(message.visibility), message.name),
                        message,
                    )?;
                }
                Some(MessageDeclaration::Extension(field)) => self.print_extensions(&[field])?,
                _ => return Ok(()),
            }
            scope.slots.pop_front();
        }
    }

    fn print_remaining(&mut self, scope: &mut PendingDeclarations<'a>, members: &Members) -> Result {
        self.print_messages(scope)?;
        let mut enums: Vec<_> = members.enums.iter().map(|id| &self.pool.enums[*id]).collect();
        self.sort_declarations(&mut enums, |declared| declared.name.clone());
        enums.iter().try_for_each(|declared| self.print_enum(declared))?;
        scope
            .extensions
            .chunk_by(|one, next| one.container == next.container)
            .try_for_each(|fields| self.print_extensions(fields))
    }

    fn print_extensions(&mut self, fields: &[&'a Field]) -> Result {
        self.block(
            &format!("extend .{}", self.pool.messages[fields[0].container].full_name),
            None,
            &mut |printer| fields.iter().try_for_each(|field| printer.print_field(field, false)),
        )
    }

    fn print_message(&mut self, head: &str, message: &'a Message) -> Result {
        self.block(head, Some(message.options), &mut |printer| printer.print_message_body(message))
    }

    fn print_message_body(&mut self, message: &'a Message) -> Result {
        let max = self.pool.field_number_max(message);
        self.print_reserved(&message.reserved, max);
        let mut fields = self.pool.fields_of(message);
        let mut oneofs = vec![Vec::new(); message.oneofs.len()];
        fields
            .iter()
            .filter_map(|field| Some((field.oneof?, *field)))
            .for_each(|(oneof, field)| oneofs[oneof].push(field));
        self.sort_fields(&mut fields);
        let mut scope = self.scope(&message.members, &fields);
        for field in fields {
            let Some(oneof) = field.oneof else {
                self.consume_implicit_message(&mut scope, field)?;
                self.print_field(field, scope.maps.contains(&field.number))?;
                continue;
            };
            let (mut members, (name, options)) = (std::mem::take(&mut oneofs[oneof]), &message.oneofs[oneof]);
            if !members.is_empty() {
                self.sort_fields(&mut members);
                members.iter().try_for_each(|field| self.consume_implicit_message(&mut scope, field))?;
                self.block(&format!("oneof {name}"), Some(*options), &mut |printer| {
                    members.iter().try_for_each(|field| printer.print_field(field, false))
                })?;
            }
        }
        for (range, options) in &message.extension_ranges {
            let options = format_option_list(&self.format_options(*options)?);
            self.line(&format!("extensions {}{options};", format_range(*range, max)));
        }
        self.print_remaining(&mut scope, &message.members)
    }

    /// If `field` implicitly declares a message, prints the messages that precede that one and consumes its slot.
    fn consume_implicit_message(&mut self, scope: &mut PendingDeclarations<'a>, field: &Field) -> Result {
        let has_slot = field.is_group || self.keeps_entry_positions() && scope.maps.contains(&field.number);
        if !has_slot {
            return Ok(());
        }
        self.print_messages(scope)?;
        let is_declared_here = match scope.slots.pop_front() {
            Some(MessageDeclaration::Group(number)) => number == field.number,
            Some(MessageDeclaration::Map) => !field.is_group,
            _ => false,
        };
        Position::default().reject_if(
            !is_declared_here,
            &field.name,
            "has a message that is not declared where the field is",
        )
    }

    fn print_field(&mut self, field: &'a Field, is_map: bool) -> Result {
        let (pool, name) = (self.pool, &field.name);
        let mut assignments =
            Vec::from_iter(options::format_default(field).map(|value| format!("default = {value}")));
        if field.extendee.is_none() && field.json_name() != camel_case(name, false) {
            assignments.push(format!("json_name = {}", quoted(field.json_name().as_bytes())));
        }
        assignments.extend(self.format_options(field.options)?);
        let label = match field.label {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional
                if field.is_proto3_optional || self.edition == Edition::Proto2 && field.oneof.is_none() =>
            {
                "optional "
            }
            Label::Optional => "",
        };
        let tail = format!("= {}{}", field.number, format_option_list(&assignments));
        match field.kind {
            Kind::Message(group) if field.is_group => {
                let group = &pool.messages[group];
                let is_beside = pool.full_name(field.options).strip_suffix(name)
                    == group.full_name.strip_suffix(&group.name);
                let is_declared_here = is_beside && group.name.to_ascii_lowercase() == *name;
                Position::default().reject_if(
                    !is_declared_here,
                    &group.full_name,
                    "is a group that is not declared by its field",
                )?;
                return self.print_message(&format!("{label}group {} {tail}", group.name), group);
            }
            Kind::Message(entry) if is_map => {
                let types: Vec<_> = pool
                    .fields_of(&pool.messages[entry])
                    .iter()
                    .map(|part| pool.type_name(part.kind))
                    .collect();
                self.line(&format!("map<{}> {name} {tail};", types.join(", ")));
            }
            kind => self.line(&format!("{label}{} {name} {tail};", pool.type_name(kind))),
        }
        Ok(())
    }

    fn print_reserved(&mut self, reserved: &Reserved, max: i32) {
        let spell =
            |name: &String| if self.edition.has_features() { name.clone() } else { quoted(name.as_bytes()) };
        let (mut ranges, mut names) =
            (reserved.ranges.clone(), reserved.names.iter().map(spell).collect::<Vec<_>>());
        self.sort_if_normalized(&mut ranges, |range| *range);
        self.sort_if_normalized(&mut names, String::clone);
        for list in [ranges.into_iter().map(|range| format_range(range, max)).collect(), names] {
            if !list.is_empty() {
                self.line(&format!("reserved {};", list.join(", ")));
            }
        }
    }

    fn print_enum(&mut self, declared: &Enum) -> Result {
        let mut values: Vec<_> = declared.values.iter().collect();
        // The first value is the enum's default, so it must stay first.
        self.sort_if_normalized(values.get_mut(1..).unwrap_or_default(), |value| value.number);
        let head = format!("{}enum {}", keyword(declared.visibility), declared.name);
        self.block(&head, Some(declared.options), &mut |printer| {
            printer.print_reserved(&declared.reserved, i32::MAX);
            for value in &values {
                let options = format_option_list(&printer.format_options(value.options)?);
                printer.line(&format!("{} = {}{options};", value.name, value.number));
            }
            Ok(())
        })
    }

    fn print_service(&mut self, service: &Service) -> Result {
        self.block(&format!("service {}", service.name), Some(service.options), &mut |printer| {
            for method in &service.methods {
                let [request, response] = method
                    .types
                    .each_ref()
                    .map(|(is_stream, name)| format!("({}{name})", if *is_stream { "stream " } else { "" }));
                let head = format!("rpc {}{request} returns {response}", method.name);
                if printer.format_options(method.options)?.is_empty() {
                    printer.line(&format!("{head};"));
                } else {
                    printer.block(&head, Some(method.options), &mut |_| Ok(()))?;
                }
            }
            Ok(())
        })
    }
}

fn keyword(visibility: Visibility) -> &'static str {
    match visibility {
        Visibility::Unset => "",
        Visibility::Local => "local ",
        Visibility::Export => "export ",
    }
}

/// Formats a range of a message or enum whose highest number is `max`.
fn format_range((first, last): (i32, i32), max: i32) -> String {
    // Some clients end a message set's ranges at the highest number of an ordinary message.
    let is_open = last >= max && first < max || last == FIELD_NUMBER_MAX && max != i32::MAX;
    match last {
        _ if first == last => first.to_string(),
        _ if is_open => format!("{first} to max"),
        _ => format!("{first} to {last}"),
    }
}

fn format_option_list(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}
