//! Checks a file's declarations before they are added to the descriptor pool. The pool needs these limits because it recurses without a
//! bound, copies a scope's name for everything in the scope, searches ranges, extensions and enum values linearly, and does not validate
//! map entries.

use std::collections::HashSet;

use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
    field_descriptor_proto::{Label, Type},
};

use super::source::{self, EDITIONS_UNSUPPORTED_MESSAGE, NAME_BYTES_MAX, SourceErrorKind};

/// The maximum nesting depth of message declarations: `protoc`'s 31 levels, plus one for a map entry. It also limits the parts of a package
/// name or option name, and the nesting of an option's value.
const MESSAGE_NESTING_MAX: usize = 32;
/// The maximum number of values in one enum.
const ENUM_VALUES_MAX: usize = 10_000;
/// The maximum number of reserved ranges and extension ranges in one message or enum.
const FIELD_NUMBER_RANGES_MAX: usize = 1000;

/// An error in a declaration, found before its names are resolved. `name` and `scope` are full names, except for a reserved name.
#[derive(Debug, thiserror::Error)]
pub(super) enum DeclarationError {
    #[error("{EDITIONS_UNSUPPORTED_MESSAGE}")]
    Editions,
    #[error("the syntax '{syntax:.50}' is neither proto2 nor proto3")]
    UnknownSyntax { syntax: String },
    #[error("the package has more than {MESSAGE_NESTING_MAX} parts")]
    PackageTooDeep,
    #[error("the name {name:.100}… has more than {NAME_BYTES_MAX} bytes")]
    NameTooLong { name: String },
    #[error("{scope} has more than {FIELD_NUMBER_RANGES_MAX} ranges of numbers")]
    TooManyRanges { scope: String },
    #[error("{scope} uses the reserved name {name:.100}")]
    ReservedName { scope: String, name: String },
    #[error("the name of an option of '{scope}' has more than {MESSAGE_NESTING_MAX} parts")]
    OptionNameTooDeep { scope: String },
    #[error("in the value of an option of '{scope}', {cause}")]
    OptionValue { scope: String, cause: SourceErrorKind },
    #[error("messages nest deeper than {MESSAGE_NESTING_MAX} at {name}")]
    MessageTooDeep { name: String },
    #[error("the map entry {name} needs a key 1, which is an integer, a bool or a string, and a value 2")]
    InvalidMapEntry { name: String },
    #[error("the default of {name} has a byte that is not escaped as in C")]
    UnescapedDefault { name: String },
    #[error("the enum {name} has more than {ENUM_VALUES_MAX} values")]
    TooManyValues { name: String },
}

/// Checks a file's declarations before their names are resolved, and calls `visit` with each uninterpreted option.
pub(super) fn check_file(
    file: &mut FileDescriptorProto,
    visit: &mut dyn FnMut(&mut UninterpretedOption),
) -> Result<(), DeclarationError> {
    match file.syntax() {
        "" | "proto2" | "proto3" => {}
        "editions" => return Err(DeclarationError::Editions),
        syntax => return Err(DeclarationError::UnknownSyntax { syntax: syntax.to_owned() }),
    }
    let package = full_name("", file.package())?;
    if package.split('.').count() > MESSAGE_NESTING_MAX {
        return Err(DeclarationError::PackageTooDeep);
    }
    let mut guard = DeclarationChecker { visit };
    guard.check_options(&package, file.options.as_mut().map(|options| &mut options.uninterpreted_option))?;
    file.message_type.iter_mut().try_for_each(|message| guard.check_message(&package, message, 1))?;
    file.enum_type.iter_mut().try_for_each(|declared| guard.check_enum(&package, declared))?;
    file.extension.iter_mut().try_for_each(|field| guard.check_field(&package, field))?;
    for service in &mut file.service {
        let name = full_name(&package, service.name())?;
        guard.check_options(
            &name,
            service.options.as_mut().map(|options| &mut options.uninterpreted_option),
        )?;
        for method in &mut service.method {
            guard.check_options(
                &name,
                method.options.as_mut().map(|options| &mut options.uninterpreted_option),
            )?;
        }
    }
    Ok(())
}

fn full_name(scope: &str, name: &str) -> Result<String, DeclarationError> {
    let name = if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") };
    if name.len() > NAME_BYTES_MAX {
        return Err(DeclarationError::NameTooLong { name });
    }
    Ok(name)
}

fn check_reserved<'a>(
    scope: &str,
    ranges: usize,
    reserved: &[String],
    mut names: impl Iterator<Item = &'a str>,
) -> Result<(), DeclarationError> {
    if ranges > FIELD_NUMBER_RANGES_MAX {
        return Err(DeclarationError::TooManyRanges { scope: scope.to_owned() });
    }
    let reserved: HashSet<_> = reserved.iter().map(String::as_str).collect();
    names.find(|name| reserved.contains(name)).map_or(Ok(()), |name| {
        Err(DeclarationError::ReservedName { scope: scope.to_owned(), name: name.to_owned() })
    })
}

fn is_map_entry(message: &DescriptorProto) -> bool {
    let sets_map_entry = |option: &UninterpretedOption| {
        option.name.iter().map(|part| part.name_part.as_str()).eq(["map_entry"])
            && option.identifier_value() == "true"
    };
    message
        .options
        .as_ref()
        .is_some_and(|options| options.map_entry() || options.uninterpreted_option.iter().any(sets_map_entry))
}

fn has_key_and_value(entry: &DescriptorProto) -> bool {
    let [key, value] = &entry.field[..] else { return false };
    let is_plain =
        |field: &FieldDescriptorProto| field.label() == Label::Optional && field.r#type() != Type::Group;
    let is_key =
        key.type_name().is_empty() && !matches!(key.r#type(), Type::Float | Type::Double | Type::Bytes);
    (key.number(), value.number()) == (1, 2) && is_key && is_plain(key) && is_plain(value)
}

struct DeclarationChecker<'a> {
    visit: &'a mut dyn FnMut(&mut UninterpretedOption),
}

impl DeclarationChecker<'_> {
    fn check_options(
        &mut self,
        scope: &str,
        options: Option<&mut Vec<UninterpretedOption>>,
    ) -> Result<(), DeclarationError> {
        for option in options.into_iter().flatten() {
            if option.name.len() > MESSAGE_NESTING_MAX {
                return Err(DeclarationError::OptionNameTooDeep { scope: scope.to_owned() });
            }
            source::check_aggregate_nesting(option.aggregate_value(), MESSAGE_NESTING_MAX)
                .map_err(|cause| DeclarationError::OptionValue { scope: scope.to_owned(), cause })?;
            (self.visit)(option);
        }
        Ok(())
    }

    fn check_message(
        &mut self,
        scope: &str,
        message: &mut DescriptorProto,
        depth: usize,
    ) -> Result<(), DeclarationError> {
        let name = full_name(scope, message.name())?;
        if depth > MESSAGE_NESTING_MAX {
            return Err(DeclarationError::MessageTooDeep { name });
        }
        if is_map_entry(message) && !has_key_and_value(message) {
            return Err(DeclarationError::InvalidMapEntry { name });
        }
        let ranges = message.reserved_range.len() + message.extension_range.len();
        check_reserved(
            &name,
            ranges,
            &message.reserved_name,
            message.field.iter().map(|field| field.name()),
        )?;
        self.check_options(&name, message.options.as_mut().map(|options| &mut options.uninterpreted_option))?;
        for oneof in &mut message.oneof_decl {
            self.check_options(
                &name,
                oneof.options.as_mut().map(|options| &mut options.uninterpreted_option),
            )?;
        }
        for range in &mut message.extension_range {
            self.check_options(
                &name,
                range.options.as_mut().map(|options| &mut options.uninterpreted_option),
            )?;
        }
        message
            .field
            .iter_mut()
            .chain(&mut message.extension)
            .try_for_each(|field| self.check_field(&name, field))?;
        message.enum_type.iter_mut().try_for_each(|declared| self.check_enum(&name, declared))?;
        message.nested_type.iter_mut().try_for_each(|nested| self.check_message(&name, nested, depth + 1))
    }

    fn check_field(&mut self, scope: &str, field: &mut FieldDescriptorProto) -> Result<(), DeclarationError> {
        let name = full_name(scope, field.name())?;
        if field.r#type() == Type::Bytes && !is_valid_escaped_ascii(field.default_value()) {
            return Err(DeclarationError::UnescapedDefault { name });
        }
        self.check_options(&name, field.options.as_mut().map(|options| &mut options.uninterpreted_option))
    }

    fn check_enum(
        &mut self,
        scope: &str,
        declared: &mut EnumDescriptorProto,
    ) -> Result<(), DeclarationError> {
        let name = full_name(scope, declared.name())?;
        if declared.value.len() > ENUM_VALUES_MAX {
            return Err(DeclarationError::TooManyValues { name });
        }
        let names = declared.value.iter().map(|value| value.name());
        check_reserved(&name, declared.reserved_range.len(), &declared.reserved_name, names)?;
        self.check_options(
            &name,
            declared.options.as_mut().map(|options| &mut options.uninterpreted_option),
        )?;
        for value in &mut declared.value {
            let name = full_name(&name, value.name())?;
            self.check_options(
                &name,
                value.options.as_mut().map(|options| &mut options.uninterpreted_option),
            )?;
        }
        Ok(())
    }
}

/// Returns whether `text` is ASCII, and each of its octal escapes fits in a byte.
fn is_valid_escaped_ascii(text: &str) -> bool {
    let overflows = |escape: &[u8]| matches!(escape, [b'\\', b'4'..=b'7', b'0'..=b'7', b'0'..=b'7']);
    text.is_ascii() && !text.replace(r"\\", "_").as_bytes().windows(4).any(overflows)
}
