//! A metered view of a record, which bounds the time and stack that its validation uses.
//!
//! A recursive schema can make the validator visit a value exponentially often, and the validator can't be cancelled. The view therefore
//! counts every access to a value. Once a limit is reached, all arrays, objects and strings appear empty, so the validation soon finishes.
//! Its result is then meaningless, and the caller must check [`StepMeter::exceeded`].

use std::{borrow::Cow, cell::Cell, ops::ControlFlow};

use jsonschema::{
    JsonType,
    json::{Array, Json, Node, NodeIdentity, Object, SerdeJson, cmp},
};
use serde_json::{Map, Value};

use crate::limits::{JSON_PATTERN_STEPS_MAX, JSON_VALIDATION_STEPS_BASE, JSON_VALIDATION_STEPS_PER_BYTE};

const STACK_BYTES_MAX: usize = 768 << 10;
/// The number of string bytes that are charged as one step.
const STRING_BYTES_PER_STEP: usize = 8;

#[derive(Clone, Copy)]
pub(super) enum ExceededLimit {
    Steps,
    Stack,
    Patterns,
}

pub(super) struct StepMeter {
    steps_left: Cell<usize>,
    pattern_steps: Cell<usize>,
    pattern_width: usize,
    stack_start: usize,
    exceeded: Cell<Option<ExceededLimit>>,
}

fn stack_position() -> usize {
    let marker = 0_u8;
    std::ptr::from_ref(std::hint::black_box(&marker)).addr()
}

impl StepMeter {
    pub(super) fn new(record_bytes: usize, pattern_width: usize) -> Self {
        let steps = JSON_VALIDATION_STEPS_BASE
            .saturating_add(record_bytes.saturating_mul(JSON_VALIDATION_STEPS_PER_BYTE));
        Self {
            steps_left: Cell::new(steps),
            pattern_steps: Cell::new(0),
            pattern_width,
            stack_start: stack_position(),
            exceeded: Cell::new(None),
        }
    }

    pub(super) fn view<'a>(&'a self, value: &'a Value) -> MeteredView<'a, Value> {
        MeteredView { inner: value, meter: Some(self) }
    }

    pub(super) fn exceeded(&self) -> Option<ExceededLimit> {
        self.exceeded.get()
    }

    /// Charges a string that a pattern may be matched against. A match can't be interrupted, so it is charged for the worst case in advance.
    fn spend_on_text(&self, text: &str) -> bool {
        let steps = text.len().saturating_mul(text.len().min(self.pattern_width));
        self.pattern_steps.set(self.pattern_steps.get().saturating_add(steps));
        if self.pattern_steps.get() > JSON_PATTERN_STEPS_MAX {
            self.exceeded.set(Some(ExceededLimit::Patterns));
        }
        self.spend(text.len() / STRING_BYTES_PER_STEP)
    }

    /// Charges `steps` and checks the stack depth. Returns whether the validation is still within both limits.
    fn spend(&self, steps: usize) -> bool {
        match self.steps_left.get().checked_sub(steps) {
            _ if self.stack_start.abs_diff(stack_position()) > STACK_BYTES_MAX => {
                self.exceeded.set(Some(ExceededLimit::Stack));
            }
            Some(left) => self.steps_left.set(left),
            None => self.exceeded.set(Some(ExceededLimit::Steps)),
        }
        self.exceeded().is_none()
    }
}

/// The JSON representation for `jsonschema` whose nodes are `MeteredView`s.
pub(super) struct MeteredJson;

/// A JSON value, object or array that charges each access to a `StepMeter`.
pub(super) struct MeteredView<'a, T: ?Sized> {
    inner: &'a T,
    meter: Option<&'a StepMeter>,
}

impl<T: ?Sized> Clone for MeteredView<'_, T> {
    fn clone(&self) -> Self {
        Self { inner: self.inner, meter: self.meter }
    }
}

impl<'a, T: ?Sized> MeteredView<'a, T> {
    pub(super) fn unmetered(inner: &'a T) -> Self {
        Self { inner, meter: None }
    }

    fn spend(&self, steps: usize) -> bool {
        self.meter.is_none_or(|meter| meter.spend(steps))
    }

    fn spend_on_text(&self, text: &str) -> bool {
        self.meter.is_none_or(|meter| meter.spend_on_text(text))
    }

    fn wrap<U: ?Sized>(&self, inner: &'a U) -> MeteredView<'a, U> {
        MeteredView { inner, meter: self.meter }
    }

    /// Charges one step, and returns the underlying value.
    fn access(&self) -> &'a T {
        self.spend(1);
        self.inner
    }

    /// Charges the steps for copying or comparing all of `value`. Returns whether the validation is still within its limits.
    fn spend_on_whole_value(&self, value: &Value) -> bool {
        match value {
            Value::String(text) => self.spend(1 + text.len() / STRING_BYTES_PER_STEP),
            Value::Array(items) => self.spend(1) && items.iter().all(|item| self.spend_on_whole_value(item)),
            Value::Object(members) => members.iter().all(|(key, value)| {
                self.spend(1 + key.len() / STRING_BYTES_PER_STEP) && self.spend_on_whole_value(value)
            }),
            _ => self.spend(1),
        }
    }
}

impl Json for MeteredJson {
    type Node<'a> = MeteredView<'a, Value>;
    type PreparedKey = String;
    type StringBuffer = <SerdeJson as Json>::StringBuffer;

    const ACYCLIC: bool = true;

    fn prepare_key(key: &str) -> String {
        key.to_owned()
    }

    fn with_string_node<T>(
        buffer: &mut Self::StringBuffer,
        text: &str,
        f: impl FnOnce(Self::Node<'_>) -> T,
    ) -> T {
        SerdeJson::with_string_node(buffer, text, |inner| f(MeteredView::unmetered(inner)))
    }
}

impl<'a> Node<'a, MeteredJson> for MeteredView<'a, Value> {
    type Object = MeteredView<'a, Map<String, Value>>;
    type Array = MeteredView<'a, [Value]>;
    type Number = <&'a Value as Node<'a, SerdeJson>>::Number;

    fn as_object(&self) -> Option<Self::Object> {
        Value::as_object(self.access()).map(|members| self.wrap(members))
    }

    fn as_array(&self) -> Option<Self::Array> {
        Value::as_array(self.access()).map(|items| self.wrap(&items[..]))
    }

    fn as_string(&self) -> Option<Cow<'a, str>> {
        let text = self.access().as_str()?;
        Some(Cow::Borrowed(if self.spend_on_text(text) { text } else { "" }))
    }

    fn as_number(&self) -> Option<Self::Number> {
        Node::<SerdeJson>::as_number(&self.access())
    }

    fn as_boolean(&self) -> Option<bool> {
        self.access().as_bool()
    }

    fn is_null(&self) -> bool {
        Value::is_null(self.access())
    }

    fn json_type(&self) -> JsonType {
        Node::<SerdeJson>::json_type(&self.access())
    }

    fn equals_value(&self, expected: &Value) -> bool {
        self.spend_on_whole_value(expected) && cmp::equal(self.inner, expected)
    }

    fn to_value(&self) -> Cow<'a, Value> {
        Cow::Borrowed(if self.spend_on_whole_value(self.inner) { self.inner } else { &Value::Null })
    }

    fn identity(&self) -> Option<NodeIdentity> {
        Node::<SerdeJson>::identity(&self.access())
    }
}

/// An iterator over an object's members or an array's items. It stops early when a limit is reached.
pub(super) struct MeteredIter<'a, I> {
    inner: I,
    parent: MeteredView<'a, ()>,
}

impl<'a> Iterator for MeteredIter<'a, serde_json::map::Iter<'a>> {
    type Item = (&'a str, MeteredView<'a, Value>);

    fn next(&mut self) -> Option<Self::Item> {
        let (key, value) = self.inner.next()?;
        (self.parent.spend(1) && self.parent.spend_on_text(key))
            .then(|| (key.as_str(), self.parent.wrap(value)))
    }
}

impl<'a> Iterator for MeteredIter<'a, std::slice::Iter<'a, Value>> {
    type Item = MeteredView<'a, Value>;

    fn next(&mut self) -> Option<Self::Item> {
        self.inner.next().filter(|_| self.parent.spend(1)).map(|item| self.parent.wrap(item))
    }
}

impl<'a> Object<'a, MeteredJson> for MeteredView<'a, Map<String, Value>> {
    type Node = MeteredView<'a, Value>;
    type MemberName = &'a str;
    type MembersIter = MeteredIter<'a, serde_json::map::Iter<'a>>;

    fn len(&self) -> usize {
        self.inner.len()
    }

    fn get(&self, key: &String) -> Option<Self::Node> {
        self.inner.get(key).filter(|_| self.spend(1)).map(|value| self.wrap(value))
    }

    fn members(&self) -> Self::MembersIter {
        MeteredIter { inner: self.inner.iter(), parent: self.wrap(&()) }
    }

    fn try_for_each_name_node<B>(
        &self,
        buffer: &mut <MeteredJson as Json>::StringBuffer,
        mut f: impl FnMut(<MeteredJson as Json>::Node<'_>) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let meter = self.meter;
        self.members().try_for_each(|(key, _)| {
            SerdeJson::with_string_node(buffer, key, |inner| f(MeteredView { inner, meter }))
        })
    }
}

impl<'a> Array<'a, MeteredJson> for MeteredView<'a, [Value]> {
    type Node = MeteredView<'a, Value>;
    type ElementsIter = MeteredIter<'a, std::slice::Iter<'a, Value>>;

    fn len(&self) -> usize {
        self.inner.len()
    }

    fn elements(&self) -> Self::ElementsIter {
        MeteredIter { inner: self.inner.iter(), parent: self.wrap(&()) }
    }
}
