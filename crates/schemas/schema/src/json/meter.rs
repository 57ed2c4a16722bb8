//! A view of a record that bounds the time and stack of its validation.
//!
//! A recursive schema can make the validator visit a value exponentially often, and the validator has no way to be stopped. So each look
//! at a value is counted. Once a limit is reached, all arrays, objects and strings look empty, which ends the validation soon. Its verdict
//! is then void: the caller must ask [`Meter::exceeded`].

use std::{borrow::Cow, cell::Cell, ops::ControlFlow};

use jsonschema::{
    JsonType,
    json::{Array, Json, Node, NodeIdentity, Object, SerdeJson, cmp},
};
use serde_json::{Map, Value};

use crate::limits::{JSON_STEPS_BASE, JSON_STEPS_PER_BYTE};

const STACK_BYTES_MAX: usize = 768 << 10;
/// The bytes of a string that count as one step.
const STEP_BYTES: usize = 8;

#[derive(Clone, Copy)]
pub(super) enum Exceeded {
    Steps,
    Stack,
}

pub(super) struct Meter {
    steps_left: Cell<usize>,
    stack_start: usize,
    exceeded: Cell<Option<Exceeded>>,
}

fn stack_position() -> usize {
    let marker = 0_u8;
    std::ptr::from_ref(std::hint::black_box(&marker)).addr()
}

impl Meter {
    pub(super) fn new(record_bytes: usize) -> Self {
        let steps = JSON_STEPS_BASE.saturating_add(record_bytes.saturating_mul(JSON_STEPS_PER_BYTE));
        Self { steps_left: Cell::new(steps), stack_start: stack_position(), exceeded: Cell::new(None) }
    }

    pub(super) fn view<'a>(&'a self, value: &'a Value) -> View<'a, Value> {
        View { inner: value, meter: Some(self) }
    }

    pub(super) fn exceeded(&self) -> Option<Exceeded> {
        self.exceeded.get()
    }

    /// Whether the validation may go on.
    fn spend(&self, steps: usize) -> bool {
        match self.steps_left.get().checked_sub(steps) {
            _ if self.stack_start.abs_diff(stack_position()) > STACK_BYTES_MAX => {
                self.exceeded.set(Some(Exceeded::Stack));
            }
            Some(left) => self.steps_left.set(left),
            None => self.exceeded.set(Some(Exceeded::Steps)),
        }
        self.exceeded().is_none()
    }
}

/// The representation of JSON whose nodes are views.
pub(super) struct Metered;

/// A value, its members or its items.
pub(super) struct View<'a, T: ?Sized> {
    inner: &'a T,
    meter: Option<&'a Meter>,
}

impl<T: ?Sized> Clone for View<'_, T> {
    fn clone(&self) -> Self {
        Self { inner: self.inner, meter: self.meter }
    }
}

impl<'a, T: ?Sized> View<'a, T> {
    pub(super) fn unmetered(inner: &'a T) -> Self {
        Self { inner, meter: None }
    }

    fn spend(&self, steps: usize) -> bool {
        self.meter.is_none_or(|meter| meter.spend(steps))
    }

    fn of<U: ?Sized>(&self, inner: &'a U) -> View<'a, U> {
        View { inner, meter: self.meter }
    }

    /// What it views, at the cost of one step.
    fn look(&self) -> &'a T {
        self.spend(1);
        self.inner
    }

    /// Pays for a copy of a value.
    fn spend_on(&self, value: &Value) -> bool {
        match value {
            Value::String(text) => self.spend(1 + text.len() / STEP_BYTES),
            Value::Array(items) => self.spend(1) && items.iter().all(|item| self.spend_on(item)),
            Value::Object(members) => members
                .iter()
                .all(|(key, value)| self.spend(1 + key.len() / STEP_BYTES) && self.spend_on(value)),
            _ => self.spend(1),
        }
    }
}

impl Json for Metered {
    type Node<'a> = View<'a, Value>;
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
        SerdeJson::with_string_node(buffer, text, |inner| f(View::unmetered(inner)))
    }
}

impl<'a> Node<'a, Metered> for View<'a, Value> {
    type Object = View<'a, Map<String, Value>>;
    type Array = View<'a, [Value]>;
    type Number = <&'a Value as Node<'a, SerdeJson>>::Number;

    fn as_object(&self) -> Option<Self::Object> {
        Value::as_object(self.look()).map(|members| self.of(members))
    }

    fn as_array(&self) -> Option<Self::Array> {
        Value::as_array(self.look()).map(|items| self.of(&items[..]))
    }

    fn as_string(&self) -> Option<Cow<'a, str>> {
        let text = self.look().as_str()?;
        Some(Cow::Borrowed(if self.spend(text.len() / STEP_BYTES) { text } else { "" }))
    }

    fn as_number(&self) -> Option<Self::Number> {
        Node::<SerdeJson>::as_number(&self.look())
    }

    fn as_boolean(&self) -> Option<bool> {
        self.look().as_bool()
    }

    fn is_null(&self) -> bool {
        Value::is_null(self.look())
    }

    fn json_type(&self) -> JsonType {
        Node::<SerdeJson>::json_type(&self.look())
    }

    fn equals_value(&self, expected: &Value) -> bool {
        self.spend_on(expected) && cmp::equal(self.inner, expected)
    }

    fn to_value(&self) -> Cow<'a, Value> {
        Cow::Borrowed(if self.spend_on(self.inner) { self.inner } else { &Value::Null })
    }

    fn identity(&self) -> Option<NodeIdentity> {
        Node::<SerdeJson>::identity(&self.look())
    }
}

/// Members or items. They end when a limit is reached.
pub(super) struct Within<'a, I> {
    inner: I,
    parent: View<'a, ()>,
}

impl<'a> Iterator for Within<'a, serde_json::map::Iter<'a>> {
    type Item = (&'a str, View<'a, Value>);

    fn next(&mut self) -> Option<Self::Item> {
        let (key, value) = self.inner.next()?;
        self.parent.spend(1 + key.len() / STEP_BYTES).then(|| (key.as_str(), self.parent.of(value)))
    }
}

impl<'a> Iterator for Within<'a, std::slice::Iter<'a, Value>> {
    type Item = View<'a, Value>;

    fn next(&mut self) -> Option<Self::Item> {
        self.inner.next().filter(|_| self.parent.spend(1)).map(|item| self.parent.of(item))
    }
}

impl<'a> Object<'a, Metered> for View<'a, Map<String, Value>> {
    type Node = View<'a, Value>;
    type MemberName = &'a str;
    type MembersIter = Within<'a, serde_json::map::Iter<'a>>;

    fn len(&self) -> usize {
        self.inner.len()
    }

    fn get(&self, key: &String) -> Option<Self::Node> {
        self.inner.get(key).filter(|_| self.spend(1)).map(|value| self.of(value))
    }

    fn members(&self) -> Self::MembersIter {
        Within { inner: self.inner.iter(), parent: self.of(&()) }
    }

    fn try_for_each_name_node<B>(
        &self,
        buffer: &mut <Metered as Json>::StringBuffer,
        mut f: impl FnMut(<Metered as Json>::Node<'_>) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let meter = self.meter;
        self.members().try_for_each(|(key, _)| {
            SerdeJson::with_string_node(buffer, key, |inner| f(View { inner, meter }))
        })
    }
}

impl<'a> Array<'a, Metered> for View<'a, [Value]> {
    type Node = View<'a, Value>;
    type ElementsIter = Within<'a, std::slice::Iter<'a, Value>>;

    fn len(&self) -> usize {
        self.inner.len()
    }

    fn elements(&self) -> Self::ElementsIter {
        Within { inner: self.inner.iter(), parent: self.of(&()) }
    }
}
