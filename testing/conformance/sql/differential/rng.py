"""The source of all random decisions."""

import random
from collections.abc import Mapping


class Rng(random.Random):
    def chance(self, probability: float) -> bool:
        return self.random() < probability

    def one_of[T](self, *options: T) -> T:
        return self.choice(options)

    def weighted[T](self, weights: Mapping[T, float]) -> T:
        return self.choices(list(weights), list(weights.values()))[0]
