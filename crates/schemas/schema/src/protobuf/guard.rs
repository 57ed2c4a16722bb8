//! Checks of a file's declarations that come before the pool: it recurses without a limit, copies a scope's name for all that is in it,
//! searches ranges, extensions and the values of enums one by one, and trusts map entries.

use std::collections::HashSet;

use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
    field_descriptor_proto::{Label, Type},
};

use super::source::{self, NAME_BYTES_MAX, NO_EDITIONS, TokenError};

/// How deep messages are declared in each other, with a map's entry in the last of `protoc`'s 31 levels. Also the parts of a package or
/// of an option's name, and how deep an option's value goes.
const NESTING_MAX: usize = 32;
/// The values of an enum.
const VALUES_MAX: usize = 10_000;
/// The reserved ranges and ranges of extensions of one message or enum.
const RANGES_MAX: usize = 1000;

/// Why a declaration is rejected before its names are resolved. `name` and `scope` are full names, except for a reserved name.
#[derive(Debug, thiserror::Error)]
pub(super) enum DeclarationError {
    #[error("{NO_EDITIONS}")]
    Editions,
    #[error("the syntax '{syntax:.50}' is neither proto2 nor proto3")]
    UnknownSyntax { syntax: String },
    #[error("the package has more than {NESTING_MAX} parts")]
    PackageTooDeep,
    #[error("the name {name:.100}… has more than {NAME_BYTES_MAX} bytes")]
    NameTooLong { name: String },
    #[error("{scope} has more than {RANGES_MAX} ranges of numbers")]
    TooManyRanges { scope: String },
    #[error("{scope} uses the reserved name {name:.100}")]
    ReservedName { scope: String, name: String },
    #[error("the name of an option of '{scope}' has more than {NESTING_MAX} parts")]
    OptionNameTooDeep { scope: String },
    #[error("in the value of an option of '{scope}', {cause}")]
    OptionValue { scope: String, cause: TokenError },
    #[error("messages nest deeper than {NESTING_MAX} at {name}")]
    MessageTooDeep { name: String },
    #[error("the map entry {name} needs a key 1, which is an integer, a bool or a string, and a value 2")]
    InvalidMapEntry { name: String },
    #[error("the default of {name} has a byte that is not escaped as in C")]
    UnescapedDefault { name: String },
    #[error("the enum {name} has more than {VALUES_MAX} values")]
    TooManyValues { name: String },
}

/// Checks a file's declarations before their names are resolved. The options that are still text are handed to `visit`.
pub(super) fn file(
    file: &mut FileDescriptorProto,
    visit: &mut dyn FnMut(&mut UninterpretedOption),
) -> Result<(), DeclarationError> {
    match file.syntax() {
        "" | "proto2" | "proto3" => {}
        "editions" => return Err(DeclarationError::Editions),
        syntax => return Err(DeclarationError::UnknownSyntax { syntax: syntax.to_owned() }),
    }
    let package = full_name("", file.package())?;
    if package.split('.').count() > NESTING_MAX {
        return Err(DeclarationError::PackageTooDeep);
    }
    let mut guard = Guard { visit };
    guard.options(&package, file.options.as_mut().map(|options| &mut options.uninterpreted_option))?;
    file.message_type.iter_mut().try_for_each(|message| guard.message(&package, message, 1))?;
    file.enum_type.iter_mut().try_for_each(|declared| guard.enumeration(&package, declared))?;
    file.extension.iter_mut().try_for_each(|field| guard.field(&package, field))?;
    for service in &mut file.service {
        let name = full_name(&package, service.name())?;
        guard.options(&name, service.options.as_mut().map(|options| &mut options.uninterpreted_option))?;
        for method in &mut service.method {
            guard.options(&name, method.options.as_mut().map(|options| &mut options.uninterpreted_option))?;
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

fn reserved<'a>(
    scope: &str,
    ranges: usize,
    reserved: &[String],
    mut names: impl Iterator<Item = &'a str>,
) -> Result<(), DeclarationError> {
    if ranges > RANGES_MAX {
        return Err(DeclarationError::TooManyRanges { scope: scope.to_owned() });
    }
    let reserved: HashSet<_> = reserved.iter().map(String::as_str).collect();
    names.find(|name| reserved.contains(name)).map_or(Ok(()), |name| {
        Err(DeclarationError::ReservedName { scope: scope.to_owned(), name: name.to_owned() })
    })
}

fn is_map_entry(message: &DescriptorProto) -> bool {
    let sets_it = |option: &UninterpretedOption| {
        option.name.iter().map(|part| part.name_part.as_str()).eq(["map_entry"])
            && option.identifier_value() == "true"
    };
    message
        .options
        .as_ref()
        .is_some_and(|options| options.map_entry() || options.uninterpreted_option.iter().any(sets_it))
}

fn has_key_and_value(entry: &DescriptorProto) -> bool {
    let [key, value] = &entry.field[..] else { return false };
    let is_plain =
        |field: &FieldDescriptorProto| field.label() == Label::Optional && field.r#type() != Type::Group;
    let is_key =
        key.type_name().is_empty() && !matches!(key.r#type(), Type::Float | Type::Double | Type::Bytes);
    (key.number(), value.number()) == (1, 2) && is_key && is_plain(key) && is_plain(value)
}

struct Guard<'a> {
    visit: &'a mut dyn FnMut(&mut UninterpretedOption),
}

impl Guard<'_> {
    fn options(
        &mut self,
        scope: &str,
        options: Option<&mut Vec<UninterpretedOption>>,
    ) -> Result<(), DeclarationError> {
        for option in options.into_iter().flatten() {
            if option.name.len() > NESTING_MAX {
                return Err(DeclarationError::OptionNameTooDeep { scope: scope.to_owned() });
            }
            source::aggregate(option.aggregate_value(), NESTING_MAX)
                .map_err(|cause| DeclarationError::OptionValue { scope: scope.to_owned(), cause })?;
            (self.visit)(option);
        }
        Ok(())
    }

    fn message(
        &mut self,
        scope: &str,
        message: &mut DescriptorProto,
        depth: usize,
    ) -> Result<(), DeclarationError> {
        let name = full_name(scope, message.name())?;
        if depth > NESTING_MAX {
            return Err(DeclarationError::MessageTooDeep { name });
        }
        if is_map_entry(message) && !has_key_and_value(message) {
            return Err(DeclarationError::InvalidMapEntry { name });
        }
        let ranges = message.reserved_range.len() + message.extension_range.len();
        reserved(&name, ranges, &message.reserved_name, message.field.iter().map(|field| field.name()))?;
        self.options(&name, message.options.as_mut().map(|options| &mut options.uninterpreted_option))?;
        for oneof in &mut message.oneof_decl {
            self.options(&name, oneof.options.as_mut().map(|options| &mut options.uninterpreted_option))?;
        }
        for range in &mut message.extension_range {
            self.options(&name, range.options.as_mut().map(|options| &mut options.uninterpreted_option))?;
        }
        message
            .field
            .iter_mut()
            .chain(&mut message.extension)
            .try_for_each(|field| self.field(&name, field))?;
        message.enum_type.iter_mut().try_for_each(|declared| self.enumeration(&name, declared))?;
        message.nested_type.iter_mut().try_for_each(|nested| self.message(&name, nested, depth + 1))
    }

    fn field(&mut self, scope: &str, field: &mut FieldDescriptorProto) -> Result<(), DeclarationError> {
        let name = full_name(scope, field.name())?;
        if field.r#type() == Type::Bytes && !is_escaped(field.default_value()) {
            return Err(DeclarationError::UnescapedDefault { name });
        }
        self.options(&name, field.options.as_mut().map(|options| &mut options.uninterpreted_option))
    }

    fn enumeration(
        &mut self,
        scope: &str,
        declared: &mut EnumDescriptorProto,
    ) -> Result<(), DeclarationError> {
        let name = full_name(scope, declared.name())?;
        if declared.value.len() > VALUES_MAX {
            return Err(DeclarationError::TooManyValues { name });
        }
        let names = declared.value.iter().map(|value| value.name());
        reserved(&name, declared.reserved_range.len(), &declared.reserved_name, names)?;
        self.options(&name, declared.options.as_mut().map(|options| &mut options.uninterpreted_option))?;
        for value in &mut declared.value {
            let name = full_name(&name, value.name())?;
            self.options(&name, value.options.as_mut().map(|options| &mut options.uninterpreted_option))?;
        }
        Ok(())
    }
}

/// Whether a text is ASCII, and each of its octal escapes fits a byte.
fn is_escaped(text: &str) -> bool {
    let overflows = |escape: &[u8]| matches!(escape, [b'\\', b'4'..=b'7', b'0'..=b'7', b'0'..=b'7']);
    text.is_ascii() && !text.replace(r"\\", "_").as_bytes().windows(4).any(overflows)
}
