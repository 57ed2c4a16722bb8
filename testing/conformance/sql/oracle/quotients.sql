-- Quotients and averages of exact numbers, which have PostgreSQL's digits.
CREATE TABLE q (id INT, flag INT, cents BIGINT, price NUMERIC(8,2), rate NUMERIC(9,6), r REAL, f DOUBLE PRECISION)
INSERT INTO q SELECT g, CASE WHEN g <= 29 THEN 1 ELSE 0 END, g * 137 + 1, g * 0.37, g * 0.000731, g * 0.1, g * 0.25 FROM generate_series(1, 100) g
SELECT 1/3.0, -20/3.0, 100000/3.0, 5/2.0, 0/7.0, 1/3.0*3, 2/3.0*3, 1/7.0*7, 9999/9999.0, 10000/9999.0, 0.001/7, 12345678901234567/7.0
SELECT id, price/7, 7/price, cents/price, price/rate, rate/-3, id::numeric/13, 100.0*id/cents, id/7.0 + 1, 1 - id/7.0 FROM q
SELECT id, floor(share*100), ceil(share*100), (share*100)::int, trunc(share, 2), share*100 = id FROM (SELECT id, id/100.0 AS share FROM q) s
SELECT sum(a/10) = 0.3, sum(a/10.0) = 0.3 FROM (VALUES (1.0), (2.0)) v(a)
SELECT avg(flag), floor(avg(flag)*100), avg(flag)*100 = 29, avg(id), avg(cents), avg(price), avg(rate), avg(f) FROM q
SELECT id % 7, avg(cents), avg(price) FILTER (WHERE id > 50), avg(DISTINCT flag), avg(DISTINCT id % 11), avg(DISTINCT round(price)) FROM q GROUP BY 1
SELECT avg(id), avg(DISTINCT price), count(*) FROM q WHERE id < 0
SELECT id, avg(cents) OVER (ORDER BY id ROWS 2 PRECEDING), avg(price) OVER (PARTITION BY id % 3), cents::numeric / sum(cents) OVER () FROM q
SELECT id FROM q WHERE cents > (SELECT avg(cents) FROM q) AND price/2 < (SELECT avg(price) FROM q o WHERE o.flag = q.flag)
SELECT id/4.0, count(*) FROM q GROUP BY id/4.0 HAVING avg(id) > 90 ORDER BY id/4.0
SELECT sum(cents)/7, sum(id)/7, sum(cents)/sum(id) * (sum(cents)/count(*)), sum(cents)/7 * 1.19, sum(price/3), round(avg(price/3), 10) FROM q
SELECT (CASE WHEN id > 1 THEN 1 ELSE 2.5 END)/2, (CASE WHEN id > 1 THEN 1.5 ELSE f END)/2, coalesce(price/3, cents), greatest(price/3, id) FROM q
SELECT avg(CASE WHEN id > 1 THEN 1 ELSE 2.5 END), avg(CASE WHEN id > 1 THEN 1 ELSE f END) FROM q
SELECT * FROM (VALUES (1/3.0), (2), (0.5)) v UNION ALL SELECT avg(id) FROM q UNION ALL SELECT cents FROM q
SELECT round((price/3)*(price/7)*(id/9.0), 8), round(price/3*rate*rate, 10), (price/8)::float8, (price/8)::numeric(10,1) FROM q
SELECT (1/3.0)::text, (100/7.0)::text, to_char(100/7.0, '99.99'), INTERVAL '1 hour' * (3/2.0)
-- These need wider types.
SELECT 1/30000000000.0, 9000000000000000000/2.0, sum(id)/7, sum(id * 2)/7 FROM q
SELECT avg(cents + 1700000000000000000), avg(rate * 0.000001) FROM q
-- A table keeps the type that decides a division.
CREATE TABLE totals AS SELECT id % 3 AS k, sum(cents) AS cents, sum(id) AS ids, avg(price) AS price, count(*) AS n, 1 AS one, max(CASE WHEN id > 99 THEN 1 ELSE 0 END) AS has_last FROM q GROUP BY 1
SELECT k, cents/100, ids/100, price, n/7 FROM totals
SELECT sum(one)/2, sum(has_last)/count(*), sum(k)/2, sum(n)/7 FROM totals
CREATE TABLE squares AS SELECT id, (id/8.0)*(id/4.0) AS area, id/3.0 AS third FROM q
INSERT INTO squares SELECT 0, avg(id), 2/3.0 FROM q
SELECT * FROM squares
SELECT sum(g)/4, sum(g*g)/4 FROM generate_series(1,3) g
SELECT sum(g)/4, sum(x)/4 FROM (SELECT generate_series(1,3) AS g) s, unnest(ARRAY[1,2]) x
SELECT sum(g)/4 FROM generate_series(5000000000, 5000000002) g
CREATE VIEW named (a, b) AS SELECT id, price/2 FROM q
SELECT a, b FROM named
-- Other places at which a number could be rounded.
SELECT id FROM q WHERE id * 0.1 IN (SELECT r FROM q)
SELECT id, id * 0.1 NOT IN (SELECT r FROM q), r > ALL (SELECT id * 0.1 FROM q WHERE id < 2), r IN (SELECT id * 0.1 FROM q) FROM q
SELECT id, count(*) OVER (ORDER BY price RANGE BETWEEN 0.366 PRECEDING AND 0.736 FOLLOWING), count(*) OVER (ORDER BY price RANGE 10000000 PRECEDING) FROM q
CREATE TABLE powers (id INT, n INT DEFAULT 2^3, m INT DEFAULT 1 + 2 << 3)
INSERT INTO powers (id) VALUES (1)
SELECT * FROM powers
SELECT round(avg(cents), -3), trunc(avg(cents), -2), 7000 BETWEEN 1.0 AND round(avg(cents), -3), round(9995.5, -1) FROM q
SELECT id, r IN (id * 0.1, 2), r NOT IN (id * 0.1, 0.3, 0.7), r IN (0.1, 0.2) FROM q
SELECT id, id * 0.1 NOT IN ('3.25'::real, 0.3), id * 0.1 IN ('0.5'::real, 0.3) FROM q
SELECT count(DISTINCT trunc(f - 1)), count(nullif(ceil(f - 1), 0)), count(nullif(f - 1, 1 - f)), count(DISTINCT r) FROM q
SELECT flag, count(DISTINCT trunc(f - 1)), count(*), cardinality(array_agg(DISTINCT trunc(f - 1))) FROM q GROUP BY flag
SELECT sum(k) / 3, sum(b) / 3 FROM (VALUES (5, 5), (0, 0), (NULL, NULL::bigint)) v(k, b)

-- An update rounds its new values as an insert does.
CREATE TABLE assigned (id INT PRIMARY KEY, n INT, d NUMERIC(30,20), f DOUBLE PRECISION)
INSERT INTO assigned VALUES (1, 0, 0, 0.1), (2, 0, 0, 2.5)
UPDATE assigned SET n = extract(second FROM TIME '08:15:30.5'), d = f * 3
SELECT * FROM assigned
UPDATE assigned SET n = f
SELECT * FROM assigned
INSERT INTO assigned (id, f) VALUES (1, 0.7) ON CONFLICT (id) DO UPDATE SET n = extract(second FROM TIME '08:15:02.5'), d = excluded.f
SELECT * FROM assigned
