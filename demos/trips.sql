-- A month of made-up taxi trips in New York, for docs/use/sql.md and bench/sql. The topic has 10,000,000 records, and takes about 2 GB.
CREATE TABLE trips (
  id BIGINT, pickup_at TIMESTAMPTZ, zone INT, lon DOUBLE, lat DOUBLE, passengers INT, miles DOUBLE, fare DOUBLE, tip DOUBLE, payment TEXT
) WITH (format = 'json', partitions = 4);

INSERT INTO trips
SELECT id, event_time(1767225600000 + id * 250), id * 7919 % 263, round(random() * 0.3 - 74.05, 5), round(random() * 0.3 + 40.6, 5),
       1 + id % 11 / 3, miles, round(2 + 2.5 * miles + 2 * random(), 2), round(miles * random(), 2),
       CASE WHEN random() < 0.7 THEN 'card' ELSE 'cash' END
FROM (SELECT value AS id, round(0.3 - 2.5 * ln(1 - random()), 2) AS miles FROM range(10000000));
