-- Operators, functions and clauses whose meaning in DataFusion is not PostgreSQL's.
CREATE TABLE p (id INT PRIMARY KEY, name TEXT, n BIGINT, price NUMERIC(8,2), f DOUBLE PRECISION, d DATE, ts TIMESTAMP, tz TIMESTAMPTZ, tags TEXT)
INSERT INTO p VALUES (1,'Anna',5,1.50,0.1,'2026-01-31','2026-01-31 10:00','2026-01-31 10:00+02','a,b'),(2,'bob',4,2.25,2.5,'2024-02-29','2024-02-29 23:59:59.5','2024-03-01 00:00Z',''),(3,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL)
SELECT sum(n)/count(*), sum(id)/count(*), sum(CASE WHEN id>1 THEN 1 ELSE 0 END)/4, avg(n)::int, round(avg(n)), round(avg(price)::numeric,1) FROM p
SELECT 0.1+0.2=0.3, round(1.005,2), round(2.5), round(2.5::float8), 1e3, 1.5e-3, 7/2, 7/2.0, -7%3, 2^10, 5 # 3, ~5, 1<<4
SELECT id, name, count(*) FROM p GROUP BY id
SELECT (ARRAY[1,2,3])[-1], (ARRAY[1,2,3])[0], (ARRAY[1,2,3])[4]
SELECT (ARRAY[1,2,3])[0:2], (ARRAY[1,2,3])[2:], (ARRAY[1,2,3])[-1:2]
SELECT ARRAY[1,NULL] @> ARRAY[NULL]::int[], ARRAY[1,2] @> ARRAY[2], ARRAY[1,NULL] && ARRAY[NULL]::int[]
SELECT array_length(ARRAY[]::int[],1), cardinality(ARRAY[]::int[]), array_remove(ARRAY[1,2,1],1), array_replace(ARRAY[1,2,1],1,5), array_position(ARRAY[1,NULL],NULL)
SELECT string_to_array('', ','), string_to_array('a,b', NULL), array_to_string(ARRAY[1.5::float8,2],','), array_to_string(ARRAY[true],','), array_append(NULL::int[],1), array_cat(NULL::int[],ARRAY[1])
SELECT ARRAY[1,2] < ARRAY[1,NULL], ARRAY['a b','']::text, '{1,2}'::int[] || 3
SELECT substr('hello',-1,4), substring('hello' from 2 for 2), substring('hello' from 'l+'), left('hello',-1), right('hello',-1), split_part('a,b',',',-1), overlay('hello' placing 'X' from 2), position('' in 'a'), lpad('hello',3), translate('abc','ab','x'), initcap('o''neil mc_x 2nd'), repeat('a',-1), replace('abc','','x'), ascii('é'), md5('a'), reverse('é日')
SELECT substr(name, id::smallint, 2), substring(name FROM 2 FOR id::smallint) FROM p
SELECT trim(E'\t a '), btrim('xax','x'), length('é'), octet_length('é'), to_hex(255), starts_with('ab','a'), strpos('ab','b'), concat_ws(',',1,NULL,true,2.50,DATE '2020-01-01'), format('%s %I %L %5s|', 1, 'a b', 'it''s', 'x')
SELECT name LIKE 'A%', name ILIKE 'a%', name ~ '^[a-z]', name ~* '^a', name SIMILAR TO '(A|B)%', 'a%' LIKE 'a!%' ESCAPE '!', name LIKE ANY (ARRAY['A%']) FROM p
SELECT regexp_replace('abc','(b)','$1\1'), regexp_replace('abab','a|ab','X','g'), regexp_match('ab12','([a-z]+)(\d+)'), regexp_split_to_array('a  b','\s+'), regexp_count('aaa','a')
SELECT unnest(string_to_array(tags,',')) FROM p
SELECT regexp_split_to_table(tags,',') FROM p
SELECT id, t FROM p, unnest(string_to_array(tags,',')) t
SELECT id, t.* FROM p LEFT JOIN LATERAL unnest(string_to_array(tags,',')) WITH ORDINALITY t(x,i) ON true
SELECT id, g FROM p, generate_series(1,id) g
SELECT generate_series(1,3)
SELECT g FROM generate_series(DATE '2026-01-30', DATE '2026-02-02', INTERVAL '1 day') g
SELECT g FROM generate_series(TIMESTAMP '2026-01-31', TIMESTAMP '2026-05-02', INTERVAL '1 month') g
SELECT g::date FROM generate_series('2026-01-30'::date, '2026-02-01'::date, '1 day') g
SELECT d + 1, d - d, d + INTERVAL '1 month', ts - d, tz - ts, d + TIME '10:00', ts::time + INTERVAL '15 hours', age(ts, TIMESTAMP '2020-03-31'), (ts - d) * 2.5, (ts - d) / 7, -(ts - d) FROM p
SELECT extract(year FROM d)/10, extract(second FROM ts), extract(epoch FROM tz), extract(dow FROM d), extract(isodow FROM d), extract(quarter FROM ts), date_part('month', ts), extract(month FROM INTERVAL '14 months'), extract(day FROM ts - TIMESTAMP '2020-01-01'), extract(minute FROM INTERVAL '130 min') FROM p
SELECT ts::text, tz::text, f::text, price::text, d::text, (ts - d)::text, ts || '!', f::numeric, price::numeric::text, id::numeric::text, f::int, price::int, (f*1e20)::text FROM p
SELECT date_trunc('week', d), date_trunc('quarter', ts), date_trunc('day', tz, 'UTC'), date_bin('15 minutes', ts, TIMESTAMP '2001-01-01') FROM p
SELECT to_char(ts, 'YYYY-MM-DD HH24:MI'), to_char(price,'FM999.00'), to_date('31.01.2026','DD.MM.YYYY'), to_timestamp(1767225600.123), to_timestamp(f) FROM p
SELECT ts AT TIME ZONE 'Europe/Berlin', tz AT TIME ZONE 'Europe/Berlin', tz AT TIME ZONE 'CET', tz AT TIME ZONE 'EST' FROM p
SELECT 'abcdef'::varchar(3), 'abc'::char, ' 12 '::int, 't'::bool, 1::bool, true::int, '1e3'::float8, '1.50'::numeric, 'Jan 5, 2020'::date, '2020-01-01 10:00+02'::timestamp, '10:30'::time
SELECT date_part('second', TIMESTAMP '2024-03-01 08:15:30.5')::int, (date_part('year', DATE '2025-01-01') / 10)::int, extract(second FROM TIMESTAMP '2024-03-01 08:15:30.5')::int
SELECT at::timestamp(0), at::timestamp(3), at::timestamptz(0) FROM (VALUES ('1969-12-31 00:00:01.5'), ('1999-12-31 23:59:59.5'), ('1985-06-01 10:00:00.0005'), ('1985-06-01 10:00:00.6'), ('2000-01-01 00:00:00.5'), ('2024-02-29 10:00:00.0005')) t(at)
SELECT percentile_cont(0.9) WITHIN GROUP (ORDER BY price), percentile_disc(0.5) WITHIN GROUP (ORDER BY name), mode() WITHIN GROUP (ORDER BY n DESC), percentile_cont(0.5) WITHIN GROUP (ORDER BY ts - d), avg(ts - d), sum(ts - d), max(ts - d), variance(n), stddev(id), corr(id, f) FROM p
SELECT -id AS id FROM p ORDER BY id + 0 LIMIT 1
SELECT sum(n) AS n FROM p HAVING sum(n) > 1 ORDER BY sum(n)
SELECT * FROM p a JOIN (SELECT 1 AS x, 2 AS id) b USING (id)
SELECT * FROM (VALUES (1,2)) a(x,y) NATURAL FULL JOIN (VALUES (3,4)) b(y,z)
SELECT count FROM (SELECT count(*) FROM p) s
SELECT name, count(*) FROM p GROUP BY 1 ORDER BY count DESC, 1 LIMIT 1
SELECT sum(id*(n+1)), sum(id*n+1) FROM p
SELECT id*(n+1), id*n+1 FROM p GROUP BY 1, 2
SELECT sum(CASE WHEN id IN (SELECT 1) THEN 1 END), sum(CASE WHEN id IN (SELECT 2) THEN 2 END), count(*) FILTER (WHERE EXISTS (SELECT 1 FROM p q WHERE q.id < p.id)), count(*) FILTER (WHERE EXISTS (SELECT 1 FROM p q WHERE q.id = p.id)) FROM p
SELECT id, ARRAY(SELECT q.name FROM p q WHERE q.id < p.id ORDER BY q.id DESC) FROM p
SELECT id FROM p WHERE (id, name) IN (SELECT id, name FROM p) AND (id, n) > (1, 4) AND name ISNULL = false
SELECT (DATE '2020-01-01', DATE '2020-02-01') OVERLAPS (DATE '2020-01-15', DATE '2020-03-01')
SELECT id FROM p ORDER BY id OFFSET 1 ROWS FETCH NEXT 1 ROWS ONLY
SELECT id FROM p LIMIT ALL
SELECT id FROM p LIMIT NULL
SELECT 1 WHERE 'a' < 'B'
SELECT sign(-2.5), mod(7,-3), div(7,2), width_bucket(5,0,10,4), ceil(0.3), floor(-2.5)::text, trunc(2.567,2)::text, round(1234,-2), round(1.5,3)::text, log(100), log(2,8), cbrt(8), gcd(4,6), 10/4.0, abs(-3), sqrt(4), factorial(5), pi() > 3
SELECT 2147483647 + 1::bigint, 5 / 2::float8, 1.0/3*3, 100 * 1.1, 1.1 * 1.1 = 1.21
SELECT '\x41'::bytea, 'A'::bytea::text, encode('abc','base64'), decode('YWJj','base64'), length('ab'::bytea)
SELECT 'a' || NULL, 1 || 'a', 'a' || 1 + 2, NULL::int IS DISTINCT FROM 1 AND false, E'a\nb', $$x$$, U&'\0041'
SELECT json_build_object('a', 1)::text
SELECT 'NaN'::float8 = 'NaN'::float8, greatest(1,'NaN'::float8)
SELECT lag(n,1,0) OVER (ORDER BY id), row_number() OVER (ORDER BY id)/2, ntile(2) OVER (ORDER BY id), nth_value(id,2) OVER w, sum(n) OVER (w ROWS 1 PRECEDING) FROM p WINDOW w AS (ORDER BY id)
SELECT id, sum(n) OVER (ORDER BY d RANGE BETWEEN INTERVAL '3 years' PRECEDING AND CURRENT ROW), string_agg(name, ',') OVER (ORDER BY id) FROM p
SELECT name, grouping(name), count(*) FROM p GROUP BY ROLLUP(name)
SELECT current_date - current_date, now()::date = current_date, localtimestamp::date = current_date, isfinite(now()), make_date(2020,1,31), make_interval(days => 3), date(now()) = 'today'::date
SELECT bool_and(id>0), every(id>0), bit_or(id), array_agg(DISTINCT n), string_agg(DISTINCT name, ',') FROM p
SELECT array_agg(id) FROM (SELECT id FROM p ORDER BY id DESC) s
SELECT string_agg(id::text, ',') FROM (SELECT id FROM p ORDER BY id DESC) s
SELECT * FROM (SELECT id FROM p ORDER BY id DESC) s LIMIT 1
WITH s AS (SELECT id FROM p ORDER BY id DESC) SELECT id, row_number() OVER () FROM s
SELECT coalesce(tz, d), greatest(d, tz), CASE WHEN id > 1 THEN d ELSE tz END, coalesce(tz, DATE '9999-12-31') FROM p
SELECT d FROM p UNION SELECT tz FROM p
SELECT max, name FROM (SELECT (SELECT max(n) FROM p), (SELECT name FROM p WHERE id = 1)) s
SELECT d AT TIME ZONE 'Europe/Berlin', '2024-07-01 12:00' AT TIME ZONE 'Europe/Berlin' FROM p
SELECT TIMESTAMPTZ '2024-07-01 12:00+00' AT TIME ZONE 'CET', '2024-07-01 12:00 EET'::timestamptz, f < 1e300, f > 1e-300 FROM p
CREATE TABLE texts (a TEXT, b TEXT, c VARCHAR(40), d TEXT DEFAULT 'none')
INSERT INTO texts SELECT ts, f * 10, ts - d FROM p
INSERT INTO texts VALUES (TIMESTAMP '2024-01-31 10:30', 1::float8, true, INTERVAL '2 hours')
UPDATE texts SET d = TIMESTAMPTZ '2024-01-31 10:30Z' WHERE a IS NULL
SELECT * FROM texts
INSERT INTO p (id, name, tags) VALUES ((SELECT max(id) + 1 FROM p), 'next', DEFAULT)
SELECT id, name FROM p

-- Decimals without a fixed scale.
SELECT floor(29 / 100.0 * 100), ceil(7 / 100.0 * 100), round((201 / 200.0 - 1) * 100), 7 / 100.0 * 100 > 7, floor(100 * (1 - 71 / 100.0))
SELECT count(*) FROM generate_series(1, 2000) g WHERE floor(g / 100.0 * 100) <> g
SELECT round(100.0 * 3 / 4, 1) || '%', round(0.6 / 2, 2) - 0.1 = 0.2, round(avg(price), 4)::text, round(avg(id), 2)::text, round(min(f)::numeric, 2)::text FROM p
SELECT g FROM generate_series('2024-01-31'::date, '2024-04-30', INTERVAL '1 month') g
WITH RECURSIVE r (n, x) AS (SELECT 1, 1000.00 UNION ALL SELECT n + 1, x * 1.04 FROM r WHERE n < 9) SELECT n, x FROM r
WITH RECURSIVE r (n, x) AS (SELECT 1, 100::numeric UNION ALL SELECT n + 1, x / 2 FROM r WHERE n < 5) SELECT n, x FROM r
WITH RECURSIVE r (n, x) AS (VALUES (0, 0.0) UNION ALL SELECT r.n + 1, x + price FROM r JOIN p ON id = r.n + 1) SELECT n, x FROM r
WITH RECURSIVE r (n, x) AS (SELECT 1, price FROM p WHERE id = 1 UNION ALL SELECT n + 1, (x * 1.04)::numeric(8, 2) FROM r WHERE n < 5) SELECT n, x FROM r
CREATE TABLE open AS SELECT id::numeric AS a, 0::numeric AS b, NULL::numeric AS c, rate, price FROM p, (VALUES (0.5), (1.5)) v (rate)
UPDATE open SET a = 1.5, b = 0.49, c = 0.075, rate = rate + 12.075, price = 1.005
SELECT * FROM open

-- Forms that must not be misread.
? WITH RECURSIVE r (n, x) AS (SELECT 1, price * 1 FROM p WHERE id = 1 UNION ALL SELECT n + 1, x * 1.04 FROM r WHERE n < 5) SELECT n, x FROM r
? SELECT ('{"a": 1}'::jsonb || '{"z": 1}')::text
? SELECT a.id, count(b.*) FROM p a LEFT JOIN p b ON b.id = a.id + 1 GROUP BY 1
? SELECT regexp_matches('ab12','\d','g')
? SELECT g FROM generate_series(0.5, 2, 0.5) g
? SELECT generate_series FROM generate_series(1,2)
? SELECT tz AT TIME ZONE 'UTC+2' FROM p
? SELECT tz AT TIME ZONE INTERVAL '2 hours' FROM p
? SELECT percentile_cont(ARRAY[0.25,0.5]) WITHIN GROUP (ORDER BY id) FROM p
? TABLE p
? SELECT p FROM p
? SELECT '{"a": 1}'::jsonb = '{"a":1}'::jsonb
? SELECT '{"a": 1}'::jsonb || '{"b": 1}'::jsonb
? SELECT ('{"a": 10}'::jsonb -> 'a') > ('{"a": 9}'::jsonb -> 'a')
? SELECT '00000000-0000-0000-0000-00000000000A'::uuid::text
? SELECT 'infinity'::timestamp > now()
SELECT '日' ~* '[[:upper:]]', 'é' ~* '[[:upper:]]', '1' ~* '[[:lower:]]'
SELECT CASE WHEN id = 1 THEN 9 ELSE id END FROM p ORDER BY id
CREATE TABLE grown (id INT PRIMARY KEY, k INT)
INSERT INTO grown VALUES (1, 7), (2, 7)
CREATE VIEW all_grown AS SELECT * FROM grown
CREATE VIEW outer_names AS SELECT id, (SELECT n + k FROM public.grown WHERE public.grown.id = 1) AS m FROM p
ALTER TABLE grown ADD COLUMN n INT DEFAULT 100
ALTER TABLE grown ADD COLUMN more TEXT
SELECT * FROM all_grown
SELECT * FROM outer_names
SELECT NOT EXISTS (SELECT 1 FROM p) IS NOT UNKNOWN, NOT EXISTS (SELECT 1 FROM p) OR true
SELECT DISTINCT name NOT LIKE '%b%' IS NOT FALSE FROM p
CREATE TABLE carts AS SELECT * FROM (VALUES (1, '{"items": [{"n": 2}, {"n": 5}], "tags": ["a", null, 1.50]}'), (2, '{"items": [], "tags": []}'), (3, '{}')) v(id, doc)
SELECT id, json_typeof(doc::json), jsonb_typeof(doc::jsonb -> 'tags' -> 1), json_array_length(doc::json -> 'items'), json_extract_path_text(doc::json, 'items', '1', 'n') FROM carts
SELECT id, sum((item.value ->> 'n')::int) FROM carts, jsonb_array_elements(doc::jsonb -> 'items') item GROUP BY id
SELECT id, json_array_elements_text(doc::json -> 'tags') FROM carts
SELECT id, t.tag, t.i FROM carts LEFT JOIN LATERAL json_array_elements_text(doc::json -> 'tags') WITH ORDINALITY t(tag, i) ON true
? SELECT id, item ->> 'n' FROM carts, jsonb_array_elements(doc::jsonb -> 'items') item
