//! Estimates how many states of a pattern's automaton can be active at once. In the worst case, each character of a string visits all of them.

/// One group of a pattern, as far as it has been read.
#[derive(Default)]
struct Group {
    /// The states before the last element.
    earlier: usize,
    /// The states of the last element, which a repetition would multiply.
    last: usize,
}

impl Group {
    fn push(&mut self, states: usize) {
        (self.earlier, self.last) = (self.states(), states);
    }

    fn states(&self) -> usize {
        self.earlier.saturating_add(self.last)
    }
}

/// Returns the width of a pattern in the syntax of Rust's engines.
pub(super) fn width(pattern: &str) -> usize {
    let (mut outer, mut group, mut rest) = (Vec::new(), Group::default(), pattern.chars());
    // While a match from the start has had no choice, it is at one place in a repeated character.
    let mut is_determined = pattern.starts_with('^') && !pattern.contains('|');
    while let Some(next) = rest.next() {
        match next {
            '(' => outer.push(std::mem::take(&mut group)),
            ')' => {
                let inner = std::mem::replace(&mut group, outer.pop().unwrap_or_default());
                group.push(inner.states());
            }
            '{' => {
                let bounds: String = rest.by_ref().take_while(|next| *next != '}').collect();
                let count = bounds.split(',').filter_map(|bound| bound.trim().parse::<usize>().ok()).max();
                if !is_determined || group.last > 1 {
                    group.last = group.last.saturating_mul(count.unwrap_or(1).max(1));
                }
                is_determined &= !bounds.contains(',');
            }
            '*' | '+' | '?' => is_determined = false,
            '\\' => {
                if rest.next().is_some_and(|escaped| "pPxu".contains(escaped))
                    && rest.as_str().starts_with('{')
                {
                    rest.find(|next| *next == '}');
                }
                group.push(1);
            }
            '[' => {
                let mut depth = 1;
                while depth > 0
                    && let Some(next) = rest.next()
                {
                    match next {
                        '\\' => _ = rest.next(),
                        '[' => depth += 1,
                        ']' => depth -= 1,
                        _ => {}
                    }
                }
                group.push(1);
            }
            _ => group.push(1),
        }
    }
    outer.iter().fold(group.states(), |sum, open| sum.saturating_add(open.states()))
}

#[cfg(test)]
#[test]
fn only_repetitions_that_a_match_can_enter_at_many_places_multiply() {
    let patterns = ["[ab]*a[ab]{10000}c", "^[ab]*a[ab]{10000}c", r"^[\s\S]{0,10000}$", r"(\p{L}x{10}){20}"];
    assert_eq!(patterns.map(width), [10_003, 10_004, 3, 220]);
}
