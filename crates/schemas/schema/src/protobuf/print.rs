//! Prints a compiled file as .proto text, with fully qualified names and without comments.
//!
//! Invariant: every message except a map entry has the same message index in the text as in the file. A map or group field implicitly
//! declares a nested message at its position, so the other nested messages are interleaved with the fields to preserve their order.

use std::collections::{HashMap, HashSet, VecDeque};

use prost_reflect::{
    DescriptorPool, DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, Kind,
    MessageDescriptor, ServiceDescriptor, Syntax, Value,
    prost_types::{
        FieldDescriptorProto,
        field_descriptor_proto::{Label, Type},
    },
};

use super::{
    compile::CompiledFile,
    options::{self, quoted},
};
use crate::{InvalidSchema, limits::CLOSURE_BYTES_MAX};

const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// Like `Canonical`, but a map entry that precedes a nested message is printed as an explicit message, because Confluent's Java client
    /// counts only explicit messages in its indexes.
    Stored,
    /// Declarations are printed in the order of the file.
    Canonical,
    /// Imports, fields, enums, enum values, extensions and reservations are sorted.
    Normalized,
}

type PrintResult<T = ()> = Result<T, InvalidSchema>;

pub(super) fn file(compiled: &CompiledFile, style: Style) -> PrintResult<String> {
    let CompiledFile { file, header } = compiled;
    let mut printer = Printer { compiled, style, out: String::new(), depth: 0, encoded: None };
    printer.line(&format!("syntax = \"{:?}\";", file.syntax()));
    if !file.package_name().is_empty() {
        printer.line(&format!("package {};", file.package_name()));
    }
    let mut imports: Vec<_> = (0..).zip(&header.dependency).collect();
    printer.sort_if_normalized(&mut imports, |(_, name)| *name);
    printer.blank_line();
    for (index, name) in imports {
        let weak = if header.weak_dependency.contains(&index) { "weak " } else { "" };
        let modifier = if header.public_dependency.contains(&index) { "public " } else { weak };
        printer.line(&format!("import {modifier}{};", quoted(name)));
    }
    printer.blank_line();
    printer.print_option_statements(&file.options(), "the file")?;
    let mut scope = printer.scope(file.messages().collect(), file.extensions().collect(), &[]);
    printer.print_remaining(&mut scope, file.enums().collect())?;
    file.services().try_for_each(|service| printer.print_service(&service))?;
    Ok(printer.out.trim_end().to_owned() + "\n")
}

/// A field or an extension that is to be printed.
struct PrintableField<'a> {
    proto: &'a FieldDescriptorProto,
    full_name: &'a str,
    kind: Kind,
    options: DynamicMessage,
    default: Option<Value>,
}

macro_rules! member {
    ($field:expr) => {
        PrintableField {
            proto: $field.field_descriptor_proto(),
            full_name: $field.full_name(),
            kind: $field.kind(),
            options: $field.options(),
            default: $field.field_descriptor_proto().default_value.as_ref().map(|_| $field.default_value()),
        }
    };
}

/// The declaration that introduces one of the messages in a scope: a `message`, a group extension, a map field or a group field.
enum MessageDeclaration {
    Message(MessageDescriptor),
    Extension(ExtensionDescriptor),
    /// Any map field. Records never refer to a map entry by index, so entries may swap positions with each other.
    Map,
    /// The group field with this number.
    Group(u32),
}

/// The declarations of a file or message that remain to be printed.
struct PendingDeclarations {
    slots: VecDeque<MessageDeclaration>,
    /// The numbers of the fields that are printed as `map<…>`.
    maps: HashSet<u32>,
    extensions: Vec<ExtensionDescriptor>,
}

struct Printer<'a> {
    compiled: &'a CompiledFile,
    style: Style,
    out: String,
    depth: usize,
    /// The file's descriptor as a dynamic message, decoded on first use. Only this form exposes the options of extension ranges.
    encoded: Option<DynamicMessage>,
}

impl Printer<'_> {
    fn line(&mut self, line: &str) {
        self.out.extend([&"  ".repeat(self.depth), line, "\n"]);
    }

    fn blank_line(&mut self) {
        if self.depth == 0 && !self.out.ends_with("\n\n") {
            self.out.push('\n');
        }
    }

    fn block(&mut self, head: &str, body: impl FnOnce(&mut Self) -> PrintResult) -> PrintResult {
        self.blank_line();
        self.line(&format!("{head} {{"));
        self.depth += 1;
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

    /// Formats the options of a declaration. Every declaration passes through here, so this also enforces the limit on the output's size.
    fn format_options(&self, options: &DynamicMessage, owner: &str) -> PrintResult<Vec<String>> {
        if self.out.len() > CLOSURE_BYTES_MAX {
            return Err(InvalidSchema(format!(
                "with full names, the schema has more than {CLOSURE_BYTES_MAX} bytes"
            )));
        }
        options::format_assignments(options, self.compiled.file.package_name()).map_err(|number| {
            InvalidSchema(format!(
                "an option of {owner} has the field {number}, which no imported file declares"
            ))
        })
    }

    fn print_option_statements(&mut self, options: &DynamicMessage, owner: &str) -> PrintResult {
        self.format_options(options, owner)?
            .iter()
            .for_each(|option| self.line(&format!("option {option};")));
        Ok(())
    }

    fn scope(
        &self,
        messages: Vec<MessageDescriptor>,
        mut extensions: Vec<ExtensionDescriptor>,
        fields: &[FieldDescriptor],
    ) -> PendingDeclarations {
        let type_name = |proto: &FieldDescriptorProto| proto.type_name().trim_start_matches('.').to_owned();
        let declaring = fields.iter().filter(|field| field.is_group() || is_plain_map(field));
        let declaring: HashMap<_, _> =
            declaring.map(|field| (type_name(field.field_descriptor_proto()), field)).collect();
        let mut extending: HashMap<_, _> = (extensions.extract_if(.., |field| field.is_group()))
            .map(|field| (type_name(field.field_descriptor_proto()), field))
            .collect();
        let last_named = messages
            .iter()
            .rposition(|message| !message.is_map_entry())
            .filter(|_| self.style == Style::Stored);
        let mut maps = HashSet::new();
        let slots = messages.into_iter().enumerate().map(|(index, message)| {
            match declaring.get(message.full_name()) {
                Some(field) if field.is_group() => MessageDeclaration::Group(field.number()),
                Some(field) if last_named.is_none_or(|last| last < index) => {
                    maps.insert(field.number());
                    MessageDeclaration::Map
                }
                _ => extending
                    .remove(message.full_name())
                    .map_or(MessageDeclaration::Message(message), MessageDeclaration::Extension),
            }
        });
        let slots = slots.collect();
        extensions.extend(extending.into_values());
        self.sort_if_normalized(&mut extensions, |field| {
            (field.containing_message().full_name().to_owned(), field.number())
        });
        PendingDeclarations { slots, maps, extensions }
    }

    /// Prints the pending messages of a scope, up to the next one that a map or group field declares.
    fn print_messages(&mut self, scope: &mut PendingDeclarations) -> PrintResult {
        while let Some(MessageDeclaration::Message(_) | MessageDeclaration::Extension(_)) =
            scope.slots.front()
        {
            match scope.slots.pop_front() {
                Some(MessageDeclaration::Message(message)) => {
                    self.block(&format!("message {}", message.name()), |printer| {
                        printer.print_message_body(&message)
                    })?;
                }
                Some(MessageDeclaration::Extension(field)) => self.print_extensions(&[field])?,
                _ => {}
            }
        }
        Ok(())
    }

    fn print_remaining(
        &mut self,
        scope: &mut PendingDeclarations,
        mut enums: Vec<EnumDescriptor>,
    ) -> PrintResult {
        self.print_messages(scope)?;
        self.sort_if_normalized(&mut enums, |declared| declared.name().to_owned());
        enums.iter().try_for_each(|declared| self.print_enum(declared))?;
        let mut blocks =
            scope.extensions.chunk_by(|one, next| one.containing_message() == next.containing_message());
        blocks.try_for_each(|fields| self.print_extensions(fields))
    }

    fn print_extensions(&mut self, fields: &[ExtensionDescriptor]) -> PrintResult {
        self.block(&format!("extend .{}", fields[0].containing_message().full_name()), |printer| {
            fields.iter().try_for_each(|field| printer.print_field(member!(field), false))
        })
    }

    fn print_message_body(&mut self, message: &MessageDescriptor) -> PrintResult {
        let proto = message.descriptor_proto();
        self.print_option_statements(&message.options(), message.full_name())?;
        let ranges = proto.reserved_range.iter().map(|range| (range.start(), range.end().saturating_sub(1)));
        self.print_reserved(ranges.collect(), FIELD_NUMBER_MAX, &proto.reserved_name);
        let mut fields: Vec<_> = proto
            .field
            .iter()
            .filter_map(|field| message.get_field(field.number().cast_unsigned()))
            .collect();
        if !fields.iter().any(FieldDescriptor::is_group) {
            self.sort_if_normalized(&mut fields, FieldDescriptor::number);
        }
        let mut scope =
            self.scope(message.child_messages().collect(), message.child_extensions().collect(), &fields);
        let mut printed_oneofs = HashSet::new();
        for field in &fields {
            let Some(oneof) =
                field.containing_oneof().filter(|_| !field.field_descriptor_proto().proto3_optional())
            else {
                self.consume_implicit_message(&mut scope, field)?;
                self.print_field(member!(field), scope.maps.contains(&field.number()))?;
                continue;
            };
            if printed_oneofs.insert(oneof.name().to_owned()) {
                let mut members: Vec<_> = oneof.fields().collect();
                if !members.iter().any(FieldDescriptor::is_group) {
                    self.sort_if_normalized(&mut members, FieldDescriptor::number);
                }
                members.iter().try_for_each(|field| self.consume_implicit_message(&mut scope, field))?;
                self.block(&format!("oneof {}", oneof.name()), |printer| {
                    printer.print_option_statements(&oneof.options(), oneof.full_name())?;
                    members.iter().try_for_each(|field| printer.print_field(member!(field), false))
                })?;
            }
        }
        for (index, range) in proto.extension_range.iter().enumerate() {
            let options = range.options.as_ref().and_then(|_| self.extension_range_options(message, index));
            let options = options
                .map_or(Ok(Vec::new()), |options| self.format_options(&options, message.full_name()))?;
            let numbers = format_range((range.start(), range.end().saturating_sub(1)), FIELD_NUMBER_MAX);
            self.line(&format!("extensions {numbers}{};", format_option_list(&options)));
        }
        self.print_remaining(&mut scope, message.child_enums().collect())
    }

    /// If `field` implicitly declares a message, prints the messages that precede that one and consumes its slot.
    fn consume_implicit_message(
        &mut self,
        scope: &mut PendingDeclarations,
        field: &FieldDescriptor,
    ) -> PrintResult {
        if !field.is_group() && !scope.maps.contains(&field.number()) {
            return Ok(());
        }
        self.print_messages(scope)?;
        match scope.slots.pop_front() {
            Some(MessageDeclaration::Group(number)) if number == field.number() => Ok(()),
            Some(MessageDeclaration::Map) if !field.is_group() => Ok(()),
            _ => Err(InvalidSchema(format!(
                "the message of {} is not declared where the field is",
                field.full_name()
            ))),
        }
    }

    fn extension_range_options(
        &mut self,
        message: &MessageDescriptor,
        index: usize,
    ) -> Option<DynamicMessage> {
        const FILE: &str = "google.protobuf.FileDescriptorProto";
        const EXTENSION_RANGE_FIELD_NUMBER: i32 = 5;
        if self.encoded.is_none() {
            let file = message
                .parent_pool()
                .get_message_by_name(FILE)
                .or_else(|| DescriptorPool::global().get_message_by_name(FILE))?;
            self.encoded = DynamicMessage::decode(file, &self.compiled.file.encode_to_vec()[..]).ok();
        }
        let mut current = self.encoded.as_ref()?;
        for step in [message.path(), &[EXTENSION_RANGE_FIELD_NUMBER, index as i32]].concat().chunks(2) {
            let (_, list) = current.fields().find(|(field, _)| field.number() == step[0].cast_unsigned())?;
            current = list.as_list()?.get(step[1] as usize)?.as_message()?;
        }
        current.get_field_by_name("options")?.as_message().cloned()
    }

    fn print_field(
        &mut self,
        PrintableField { proto, full_name, kind, options, default }: PrintableField,
        is_map: bool,
    ) -> PrintResult {
        let mut assignments = Vec::new();
        match (&default, &kind) {
            (None, _) => {}
            (Some(_), Kind::Enum(_)) => assignments.push(format!("default = {}", proto.default_value())),
            (Some(value), _) => assignments.extend(
                options::literals(value, &kind).iter().flatten().map(|value| format!("default = {value}")),
            ),
        }
        if proto.extendee.is_none() && proto.json_name() != camel_case(proto.name(), false) {
            assignments.push(format!("json_name = {}", quoted(proto.json_name())));
        }
        assignments.extend(self.format_options(&options, full_name)?);
        let is_proto2 = self.compiled.file.syntax() == Syntax::Proto2;
        let label = match proto.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if proto.proto3_optional() || is_proto2 && proto.oneof_index.is_none() => {
                "optional "
            }
            Label::Optional => "",
        };
        let (name, tail) =
            (proto.name(), format!("= {}{}", proto.number(), format_option_list(&assignments)));
        match &kind {
            Kind::Message(group) if proto.r#type() == Type::Group => {
                let is_beside = full_name.strip_suffix(name) == group.full_name().strip_suffix(group.name());
                if group.name().to_ascii_lowercase() != name || !is_beside {
                    return Err(InvalidSchema(format!(
                        "the group {} is not declared by its field {name}",
                        group.full_name()
                    )));
                }
                return self.block(&format!("{label}group {} {tail}", group.name()), |printer| {
                    printer.print_message_body(group)
                });
            }
            Kind::Message(entry) if is_map => {
                let (key, value) = (entry.map_entry_key_field().kind(), entry.map_entry_value_field().kind());
                self.line(&format!("map<{}, {}> {name} {tail};", type_name(&key), type_name(&value)));
            }
            _ => self.line(&format!("{label}{} {name} {tail};", type_name(&kind))),
        }
        Ok(())
    }

    fn print_reserved(&mut self, mut ranges: Vec<(i32, i32)>, max: i32, names: &[String]) {
        let mut names: Vec<_> = names.iter().map(|name| quoted(name)).collect();
        self.sort_if_normalized(&mut ranges, |range| *range);
        self.sort_if_normalized(&mut names, String::clone);
        for list in [ranges.into_iter().map(|range| format_range(range, max)).collect(), names] {
            if !list.is_empty() {
                self.line(&format!("reserved {};", list.join(", ")));
            }
        }
    }

    fn print_enum(&mut self, declared: &EnumDescriptor) -> PrintResult {
        let proto = declared.enum_descriptor_proto();
        let mut values: Vec<_> =
            proto.value.iter().filter_map(|value| declared.get_value_by_name(value.name())).collect();
        // The first value is the enum's default, so it must stay first.
        self.sort_if_normalized(values.get_mut(1..).unwrap_or_default(), |value| value.number());
        self.block(&format!("enum {}", declared.name()), |printer| {
            printer.print_option_statements(&declared.options(), declared.full_name())?;
            let ranges = proto.reserved_range.iter().map(|range| (range.start(), range.end()));
            printer.print_reserved(ranges.collect(), i32::MAX, &proto.reserved_name);
            for value in values {
                let options = printer.format_options(&value.options(), value.full_name())?;
                printer.line(&format!(
                    "{} = {}{};",
                    value.name(),
                    value.number(),
                    format_option_list(&options)
                ));
            }
            Ok(())
        })
    }

    fn print_service(&mut self, service: &ServiceDescriptor) -> PrintResult {
        let side = |streams, message: MessageDescriptor| {
            format!("({}.{})", if streams { "stream " } else { "" }, message.full_name())
        };
        self.block(&format!("service {}", service.name()), |printer| {
            printer.print_option_statements(&service.options(), service.full_name())?;
            for method in service.methods() {
                let input = side(method.is_client_streaming(), method.input());
                let head = format!(
                    "rpc {}{input} returns {}",
                    method.name(),
                    side(method.is_server_streaming(), method.output())
                );
                if printer.format_options(&method.options(), method.full_name())?.is_empty() {
                    printer.line(&format!("{head};"));
                } else {
                    printer.block(&head, |printer| {
                        printer.print_option_statements(&method.options(), method.full_name())
                    })?;
                }
            }
            Ok(())
        })
    }
}

/// Returns whether `map<…>` syntax reproduces this field and its entry message exactly.
fn is_plain_map(field: &FieldDescriptor) -> bool {
    let Kind::Message(entry) = field.kind() else { return false };
    let proto = entry.descriptor_proto();
    field.is_map()
        && entry.name() == camel_case(field.name(), true) + "Entry"
        && proto.field.iter().map(|field| field.name()).eq(["key", "value"])
        && proto.field.iter().all(|field| field.options.is_none() && field.default_value.is_none())
        && proto.nested_type.len() + proto.enum_type.len() + proto.extension.len() == 0
}

fn camel_case(name: &str, is_first_upper: bool) -> String {
    let mut is_upper = is_first_upper;
    let letters = name.chars().filter_map(|letter| {
        let was_upper = std::mem::replace(&mut is_upper, letter == '_');
        (letter != '_').then(|| if was_upper { letter.to_ascii_uppercase() } else { letter })
    });
    letters.collect()
}

fn type_name(kind: &Kind) -> String {
    format!("{}{kind:?}", if matches!(kind, Kind::Message(_) | Kind::Enum(_)) { "." } else { "" })
}

fn format_range((first, last): (i32, i32), max: i32) -> String {
    match last {
        _ if first == last => first.to_string(),
        _ if last >= max => format!("{first} to max"),
        _ => format!("{first} to {last}"),
    }
}

fn format_option_list(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}
