"""Models don't depend on the offset and scale of their features, and geohashes reach the edges of the map."""

import pytest

EPOCH_TIMES = [f"1767225600e{digits}::double + n * 600e{digits}::double" for digits in [0, 3, 9]]
FEATURES = ["n", *EPOCH_TIMES, "n * 1e-12", "-1e6 + n * 1e-3", "n * '1e150'::double"]


def with_data(feature):
    """`other` is a second feature of an ordinary size, and `fixed` is constant."""
    return f"""WITH d AS (SELECT ({feature})::double AS x, n % 7 AS other, 0.1 AS fixed, n * 0.5 + n % 7 * 3 AS y,
        n + n * 7919 % 1000 > 2500 AS is_late, n >= 2000 AS is_second_half FROM (SELECT unnest(range(0, 4000)) AS n))"""


@pytest.mark.parametrize("feature", FEATURES)
def test_models_follow_a_feature_of_any_size(shared_broker, feature):
    def number(result, model):
        return shared_broker.sql(f"{with_data(feature)} SELECT {result} FROM d, (SELECT {model} AS m FROM d)")[0][0]

    assert number("max(abs(y - linear_predict(m, x, other, fixed)))", "linear_regression(y, x, other, fixed)") < 1e-3
    assert number("avg(((logistic_predict(m, x, other) > 0.5) = is_late)::int)", "logistic_regression(is_late, x, other)") > 0.9
    assert number("avg(((kmeans_predict(m, x) = 2) = is_second_half)::int)", "kmeans(2, x)") > 0.99


def test_geohashes_of_the_corners(shared_broker):
    corners = "geohash(180, 90, 5), geohash(-180, -90, 5), geohash(180, -90, 12), geohash(-180, 90, 3)"
    assert shared_broker.sql(f"SELECT {corners}") == [("zzzzz", "00000", "pbpbpbpbpbpb", "bpb")]
