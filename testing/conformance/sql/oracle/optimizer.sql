-- Tables, each of several files.
CREATE TABLE item (id int NOT NULL, g int, v int, s text)
INSERT INTO item VALUES (1,1,40,'7'),(2,2,NULL,'100'),(3,1,10,'8'),(4,3,30,'21')
INSERT INTO item VALUES (5,2,20,'9'),(6,1,NULL,'30'),(7,3,70,'4'),(8,NULL,10,'55')
INSERT INTO item VALUES (9,2,90,'6'),(10,1,5,'1000'),(11,3,60,'3'),(12,2,20,'12')
CREATE TABLE part (id int NOT NULL, g int, v int)
INSERT INTO part VALUES (1,1,900),(2,1,800),(3,2,700)
INSERT INTO part VALUES (4,2,3),(5,NULL,2),(20,4,1)
CREATE TABLE nothing (id int, v int)
CREATE TABLE big (id bigint, g bigint, v bigint)
INSERT INTO big SELECT n, n % 7, (n * 37) % 1009 FROM generate_series(1,10000) AS x(n)
INSERT INTO big SELECT n, n % 7, (n * 37) % 1009 FROM generate_series(10001,20000) AS x(n)
INSERT INTO big SELECT n, n % 7, (n * 37) % 1009 FROM generate_series(20001,30000) AS x(n)
CREATE TABLE fl (id int, g int, f double precision)
INSERT INTO fl VALUES (1,1,'NaN'),(2,1,1.5),(3,2,'-0'),(4,2,'NaN'),(9,4,'Infinity')
INSERT INTO fl VALUES (5,3,0),(6,1,2.5),(7,3,'NaN'),(8,2,NULL),(10,5,'-Infinity')
CREATE TABLE moment (id int, ts timestamp, n int)
INSERT INTO moment VALUES (1,'2025-01-29 22:00',-3),(2,'2025-01-30 12:00',0),(3,'2025-01-31 02:00',4)
INSERT INTO moment VALUES (4,'2025-03-01 20:00',5),(5,'2025-03-02 23:30',6),(6,'2025-03-03 01:00',7)
CREATE TABLE lists (id int, l int[])
INSERT INTO lists VALUES (1,ARRAY[2,5]),(2,ARRAY[2,NULL]),(3,ARRAY[1,9])
INSERT INTO lists VALUES (4,ARRAY[NULL,1]),(5,ARRAY[2,NULL]),(6,NULL)
CREATE TABLE keyed (k int PRIMARY KEY, w text)
INSERT INTO keyed VALUES (1,'z'),(2,'y'),(10,'x')
INSERT INTO keyed VALUES (3,'w'),(4,'v')
CREATE TABLE price (p numeric(10,2) NOT NULL)
INSERT INTO price VALUES (2.25),(3.00),(7654321.17)
CREATE TABLE month_end (ts timestamp)
INSERT INTO month_end VALUES ('2025-01-29 22:00'),('2025-01-30 12:00'),('2025-01-31 02:00')
CREATE TABLE triple (x int NOT NULL, y int NOT NULL, z int NOT NULL)
INSERT INTO triple VALUES (4,4,4),(5,5,6),(7,8,9)

-- A sort above a limit with an offset.
SELECT v FROM (SELECT n / 100 AS v FROM generate_series(1,20) AS x(n) LIMIT 5 OFFSET 4) a ORDER BY v DESC
SELECT id, v FROM (SELECT id, v FROM item ORDER BY id LIMIT 5 OFFSET 4) a ORDER BY v, id
SELECT id, v FROM (SELECT id, v FROM item ORDER BY id OFFSET 4) a ORDER BY id, v LIMIT 3
SELECT id, v FROM (SELECT id, v FROM item ORDER BY id OFFSET 4) a ORDER BY id DESC LIMIT 3 OFFSET 1
SELECT count(*) FROM (SELECT row_number() OVER (ORDER BY v) AS r FROM (SELECT v FROM item LIMIT 5 OFFSET 4) a) b WHERE r > 0
SELECT id, g FROM (SELECT id, g FROM item ORDER BY id LIMIT 5 OFFSET 4) a ORDER BY id, g

-- Limits above DISTINCT.
SELECT DISTINCT g FROM big ORDER BY g LIMIT 3
SELECT DISTINCT g, v FROM (SELECT g, v FROM item UNION ALL SELECT g, v FROM item) a ORDER BY g, v LIMIT 4
SELECT DISTINCT g, v FROM (SELECT g, v FROM item ORDER BY g, v LIMIT 11) a ORDER BY g, v LIMIT 7
SELECT DISTINCT a.g, b.g FROM item a LEFT JOIN part b ON a.id = b.id ORDER BY 1, 2 LIMIT 4
SELECT count(*) FROM (SELECT DISTINCT g, v FROM big LIMIT 50 OFFSET 20) a

-- The top groups by a computed column that has the name of its input.
SELECT 100 - m AS m FROM (SELECT g, max(id) AS m FROM item GROUP BY g) a ORDER BY m DESC LIMIT 2
SELECT -id AS id FROM (SELECT DISTINCT id FROM item) a ORDER BY id DESC LIMIT 3
SELECT id % 5 AS id FROM item GROUP BY item.id ORDER BY 1 DESC LIMIT 2

-- The top groups with NULL and NaN.
SELECT max(v) FROM item GROUP BY id ORDER BY max(v) DESC LIMIT 3
SELECT min(v) FROM item GROUP BY id ORDER BY min(v) LIMIT 12
SELECT f FROM fl GROUP BY f ORDER BY f DESC LIMIT 4
SELECT DISTINCT f FROM fl ORDER BY f DESC NULLS LAST LIMIT 3
SELECT max(f) FROM fl GROUP BY g ORDER BY max(f) DESC LIMIT 4

-- The least and greatest float of groups with NaN and infinity.
SELECT min(f), max(f) FROM fl
SELECT g, min(f), max(f) FROM fl GROUP BY g

-- The top rows of a union whose first sort key is a constant of each arm.
SELECT 9 AS k, n FROM generate_series(1,10) AS x(n) UNION ALL SELECT 2, n FROM generate_series(1,90000) AS y(n) WHERE n > 80000 ORDER BY k, n LIMIT 3
SELECT 9 AS k, id FROM big UNION ALL SELECT 2, id FROM big WHERE id > 25000 ORDER BY k, id LIMIT 3
SELECT 9 AS k, id FROM item UNION ALL SELECT 2, id FROM item WHERE g = 3 ORDER BY k, id LIMIT 3

-- Filters that a sort or a join sends to a scan, past two columns with one name.
SELECT a.v, b.v FROM item a JOIN part b ON a.id = b.id ORDER BY b.v LIMIT 2
SELECT a.id, b.id FROM big a JOIN big b ON a.id = 30001 - b.id ORDER BY b.id LIMIT 2
SELECT a.id, b.id FROM big a JOIN big b ON a.id = 30001 - b.id ORDER BY b.id DESC LIMIT 2
SELECT a.id, b.id FROM item a JOIN big b ON a.id = b.v ORDER BY b.id DESC, a.id LIMIT 2
SELECT a.id, b.id, c.id FROM item a JOIN big b ON a.id = b.v JOIN (VALUES (2237),(29916)) c(id) ON c.id = b.id
SELECT a.v, b.v FROM part c JOIN (item a JOIN part b ON a.id = b.id) ON c.v = b.v WHERE c.id = 1
SELECT a.v, b.v FROM part c JOIN (item a LEFT JOIN part b ON a.id = b.id) ON c.v = b.v WHERE c.id = 1
SELECT a.v, b.v FROM part c JOIN (part a JOIN item b ON a.id = b.id) ON c.id = b.v

-- The top rows by keys that contain each other, or by arrays.
SELECT id FROM big ORDER BY CASE WHEN id % 2 = 0 THEN v ELSE g END DESC, id LIMIT 4
SELECT id FROM big ORDER BY id % 10000, id DESC LIMIT 4
SELECT id FROM lists ORDER BY l, id
SELECT id FROM lists ORDER BY l DESC NULLS LAST, id LIMIT 2
SELECT n FROM generate_series(1,20000) AS x(n) ORDER BY ARRAY[CASE WHEN n < 19000 THEN n END] DESC, n LIMIT 2

-- Arrays with NULL as peers in a window.
SELECT id, count(*) OVER (ORDER BY l) FROM lists

-- Windows below a limit.
SELECT id, count(*) OVER () FROM (SELECT id FROM item ORDER BY id LIMIT 9) a ORDER BY id LIMIT 2
SELECT id, count(*) OVER (), row_number() OVER (ORDER BY id) FROM item ORDER BY id LIMIT 2
SELECT id, sum(v) OVER (ORDER BY id ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING) FROM item ORDER BY id LIMIT 2
SELECT id, lead(x, 2) OVER (ORDER BY id ROWS UNBOUNDED PRECEDING) FROM (SELECT id, lead(id, 3) OVER (ORDER BY id ROWS UNBOUNDED PRECEDING) AS x FROM item) a ORDER BY id LIMIT 2
SELECT g, id, row_number() OVER (PARTITION BY g ORDER BY id ROWS UNBOUNDED PRECEDING) FROM big ORDER BY g, id LIMIT 3
SELECT count(*) FROM (SELECT id, row_number() OVER (PARTITION BY g ORDER BY id ROWS UNBOUNDED PRECEDING) AS r FROM big LIMIT 20) a WHERE r = (id + 6) / 7
SELECT id, ntile(3) OVER (ORDER BY id), percent_rank() OVER (ORDER BY id), cume_dist() OVER (ORDER BY id) FROM item ORDER BY id LIMIT 3
SELECT id, lag(id, -3) OVER (ORDER BY id ROWS UNBOUNDED PRECEDING) FROM item ORDER BY id LIMIT 2 OFFSET 1
SELECT id, sum(x) OVER (ORDER BY id ROWS BETWEEN CURRENT ROW AND 2 FOLLOWING) FROM (SELECT id, sum(id) OVER (ORDER BY id ROWS BETWEEN CURRENT ROW AND 2 FOLLOWING) AS x FROM item) a ORDER BY id LIMIT 2

-- A sort by the result of a window function.
SELECT count(v) OVER (ORDER BY id ROWS BETWEEN 1 PRECEDING AND CURRENT ROW) AS c FROM item ORDER BY c
SELECT max(v) OVER (ORDER BY id ROWS BETWEEN 1 PRECEDING AND CURRENT ROW) AS c FROM item ORDER BY c
SELECT min(v) OVER (ORDER BY id ROWS BETWEEN 1 PRECEDING AND CURRENT ROW) AS c FROM item ORDER BY c DESC
SELECT count(*) OVER (ORDER BY id ROWS BETWEEN CURRENT ROW AND 2 FOLLOWING) AS c FROM item ORDER BY c
SELECT count(*) OVER (ORDER BY id ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING) AS c FROM item ORDER BY c DESC
SELECT v, avg(v) OVER (ORDER BY v NULLS FIRST ROWS 1 PRECEDING) AS c FROM item ORDER BY c, v
SELECT max(v) OVER (ORDER BY id) AS c FROM item WHERE id > 1 ORDER BY c
SELECT min(v) OVER (ORDER BY id) AS c FROM item WHERE id > 1 ORDER BY c DESC NULLS LAST

-- A RANGE frame whose NULL peers span batches.
SELECT c, count(*) FROM (SELECT k, count(*) OVER (ORDER BY k RANGE BETWEEN 2 PRECEDING AND CURRENT ROW) AS c FROM (SELECT CASE WHEN id <= 15000 THEN id END AS k FROM big) a) b WHERE k IS NULL GROUP BY c
SELECT c, count(*) FROM (SELECT k, count(*) OVER (ORDER BY k RANGE BETWEEN 2 PRECEDING AND 1 PRECEDING) AS c FROM (SELECT CASE WHEN id <= 15000 THEN id END AS k FROM big) a) b WHERE k IS NULL GROUP BY c

-- A RANGE frame whose bounds overflow the key's type.
CREATE TABLE ends (i INT, b BIGINT, s SMALLINT)
INSERT INTO ends VALUES (2147483647, 9223372036854775807, 32767), (-2147483648, -9223372036854775807, -32768), (0, 0, 0), (NULL, NULL, NULL), (NULL, NULL, NULL)
SELECT i, count(*) OVER (ORDER BY i RANGE BETWEEN CURRENT ROW AND 10 FOLLOWING) FROM ends
SELECT b, count(*) OVER (ORDER BY b NULLS FIRST RANGE 10 PRECEDING), count(*) OVER (ORDER BY b RANGE BETWEEN 10 FOLLOWING AND UNBOUNDED FOLLOWING) FROM ends
SELECT s, count(*) OVER (ORDER BY s DESC RANGE BETWEEN 10 PRECEDING AND 100000 FOLLOWING) FROM ends

-- A RANGE frame whose offsets are finer than its key.
CREATE TABLE coarse (id INT, d DATE, n NUMERIC(10, 3), r REAL)
INSERT INTO coarse VALUES (1, '2024-01-01', 0, 0.1), (2, '2024-01-02', 0.5, 0.2), (3, '2024-01-03', 1.5, 0.3), (4, '2024-01-05', 2.25, 0.4), (5, NULL, NULL, NULL)
SELECT id, count(*) OVER (ORDER BY d DESC RANGE BETWEEN INTERVAL '1 month' PRECEDING AND INTERVAL '36 hours' PRECEDING) FROM coarse
SELECT id, count(*) OVER (ORDER BY d RANGE BETWEEN INTERVAL '12 hours' FOLLOWING AND INTERVAL '47 hours' FOLLOWING), max(d) OVER (ORDER BY d) FROM coarse
SELECT id, sum(id) OVER (ORDER BY ceil(n) DESC RANGE BETWEEN 1 PRECEDING AND 0.5 FOLLOWING) FROM coarse
SELECT id, sum(id) OVER (ORDER BY k RANGE 0.55 PRECEDING) FROM (SELECT id, round(n, 1) AS k FROM coarse) rounded
SELECT id, sum(id) OVER (ORDER BY n / 3 RANGE 0.333333333333 PRECEDING) FROM coarse
SELECT id, sum(id) OVER (ORDER BY r RANGE BETWEEN 0.1 PRECEDING AND 0.2 FOLLOWING) FROM coarse
SELECT id, sum(id) OVER (ORDER BY id::numeric DESC RANGE BETWEEN 0.5 PRECEDING AND UNBOUNDED FOLLOWING) FROM coarse
? SELECT id, count(*) OVER (ORDER BY d RANGE BETWEEN INTERVAL '1 day' PRECEDING AND INTERVAL '73 hours' PRECEDING) FROM coarse
SELECT id, count(*) OVER (ORDER BY d RANGE BETWEEN INTERVAL '2 days' FOLLOWING AND INTERVAL '1 month' FOLLOWING) FROM coarse

-- Sliding frames that hold only NULLs or nothing.
SELECT id, sum(v) OVER w, min(v) OVER w, max(v) OVER w, avg(v) OVER w FROM item WINDOW w AS (ORDER BY id ROWS CURRENT ROW)
SELECT id, sum(id) OVER (ORDER BY v RANGE BETWEEN 12 PRECEDING AND 8 PRECEDING) FROM item
SELECT id, bit_xor(v) OVER (ORDER BY id ROWS CURRENT ROW) FROM item

-- Aggregates that statistics could answer: constants over no rows.
SELECT sum(c) FROM (SELECT 3::bigint AS c FROM nothing) a
SELECT count(DISTINCT c) FROM (SELECT 3 AS c FROM nothing) a
SELECT min(c), max(c) FROM (SELECT 3 AS c FROM item WHERE v * v = 17) a
SELECT count(DISTINCT c) FROM (SELECT 3 AS c FROM item WHERE v * v = 17) a
SELECT count(DISTINCT v) FROM item WHERE v = 33
SELECT min(v), max(v) FROM item WHERE v = 33

-- Aggregates that statistics could answer: joins and limits.
SELECT sum(c) FROM (SELECT id, 2::bigint AS c FROM item) a JOIN part b ON a.id = b.id
SELECT sum(c) FROM (SELECT id, 2::bigint AS c FROM item) a CROSS JOIN part b
SELECT min(a.id), max(a.id) FROM item a JOIN part b ON a.id = b.id
SELECT min(a.id), max(a.id) FROM item a CROSS JOIN (SELECT 1 FROM part WHERE v * v = 17) b
SELECT count(b.id) FROM item a LEFT JOIN part b ON a.id = b.id
SELECT count(a.v) FROM item a CROSS JOIN part b
SELECT count(*) FROM (SELECT id FROM big LIMIT 7) a
SELECT count(*), count(v), max(id) FROM (SELECT id, v FROM item ORDER BY id LIMIT 4 OFFSET 1) a
SELECT count(*) FROM (SELECT g FROM nothing, item GROUP BY ROLLUP (g)) a

-- The least and greatest value of a cast.
SELECT min(s::int), max(s::int) FROM item
SELECT min(id::text), max(id::text) FROM item
SELECT min(ts::time), max(ts::time) FROM moment
SELECT min(x), max(x) FROM (SELECT id::text AS x FROM item) a

-- Files are not skipped by a cast that changes the order.
SELECT id FROM moment WHERE n::boolean = false
SELECT id FROM item WHERE s::int > 99
SELECT id FROM item WHERE id::text > '8'
SELECT id FROM item WHERE -v > -11
SELECT id FROM moment WHERE ts::time = '12:00'
SELECT id FROM moment WHERE ts::time > '23:00'
SELECT id FROM moment WHERE n::boolean < true

-- A sort by a function of sorted rows.
SELECT id FROM (SELECT * FROM moment ORDER BY ts LIMIT 9) a ORDER BY ts + interval '1 month'
SELECT id FROM (SELECT * FROM item ORDER BY id LIMIT 20) a ORDER BY id::text
SELECT id FROM (SELECT * FROM item ORDER BY id LIMIT 20) a ORDER BY log(0.5, id)
SELECT n FROM generate_series(1,5) AS x(n) ORDER BY log(0.5, n)
SELECT n FROM generate_series(-3,3) AS x(n) ORDER BY n::boolean, n
SELECT n FROM generate_series(-3,3) AS x(n) ORDER BY n * n, n
SELECT v FROM (SELECT v FROM item ORDER BY v LIMIT 20) a ORDER BY -v DESC
SELECT v FROM (SELECT v FROM item ORDER BY v LIMIT 20) a ORDER BY v > 20, v
SELECT id FROM (SELECT id, id::float8 AS f FROM item ORDER BY id::float8 + 5 LIMIT 20) a ORDER BY f * -5
SELECT id FROM (SELECT id, id + 5 AS x FROM item ORDER BY x LIMIT 20) a ORDER BY id % 5, id
SELECT n, n + 4 AS x, n % 4 AS y FROM generate_series(1,9) AS x(n) ORDER BY y, x
SELECT id FROM (SELECT * FROM moment ORDER BY ts LIMIT 9) a ORDER BY ts::time

-- A sort above a join of sorted inputs with repeated keys.
SELECT a.g, b.n FROM generate_series(1,3) AS b(n) JOIN (SELECT g FROM item ORDER BY g LIMIT 20) a ON a.g <= b.n ORDER BY a.g, b.n
SELECT a.g, b.id FROM (SELECT g FROM item ORDER BY g LIMIT 20) a JOIN (SELECT id, g FROM part ORDER BY id LIMIT 6) b ON a.g = b.g ORDER BY a.g, b.id
SELECT a.g, b.id FROM (SELECT id, g FROM part ORDER BY id LIMIT 6) b JOIN (SELECT g FROM item ORDER BY g LIMIT 20) a ON a.g = b.g ORDER BY a.g, b.id LIMIT 3

-- A filter on one value does not make the rows of the scan sorted.
SELECT g, id FROM big WHERE g = 3 AND v < 2 ORDER BY g, id DESC LIMIT 4
SELECT id FROM big WHERE g = v ORDER BY g, v, id DESC LIMIT 4

-- Grouping sets over sorted rows.
SELECT count(*), sum(c) FROM (SELECT n, count(*) AS c FROM generate_series(1,20000) AS x(n) GROUP BY ROLLUP (n)) a
SELECT g, v, count(*) FROM (SELECT g, v FROM item ORDER BY g, v LIMIT 20) a GROUP BY CUBE (g, v)
SELECT g, v, count(*) FROM item WHERE g = 2 GROUP BY CUBE (g, v)

-- Aggregates with opposite orders.
SELECT string_agg(s, '/' ORDER BY id DESC), string_agg(s, '/' ORDER BY id) FROM item
SELECT string_agg(n::text, '/' ORDER BY n DESC), array_agg(n ORDER BY n DESC) FROM generate_series(1,4) AS x(n)
SELECT array_agg(g ORDER BY g DESC), array_agg(DISTINCT g ORDER BY g) FROM item
SELECT string_agg(s, '/' ORDER BY s DESC), string_agg(DISTINCT s, '/' ORDER BY s) FROM item
SELECT array_agg(DISTINCT n ORDER BY n DESC) FROM generate_series(1,4) AS x(n)

-- A group key does not become unique through another table's primary key.
SELECT sum(p.v) FROM part p JOIN (SELECT k, v FROM keyed JOIN item ON k = g GROUP BY k, v) f ON p.g = f.k
SELECT count(*) FROM part p LEFT JOIN (SELECT k, v FROM keyed JOIN item ON k = g GROUP BY k, v) f ON p.g = f.k
SELECT k, w FROM keyed ORDER BY k::boolean, w
SELECT k::boolean, count(*) FROM keyed GROUP BY k::boolean, w

-- A key of a grouped subquery is no longer unique after a cast, a join or a rollup.
SELECT DISTINCT g FROM (SELECT g FROM item GROUP BY ROLLUP (g)) a
SELECT g, c FROM (SELECT g, -count(*) AS c FROM item GROUP BY ROLLUP (g)) a ORDER BY g, c
SELECT DISTINCT a.g FROM (SELECT g FROM part GROUP BY g) a RIGHT JOIN item b ON a.g = b.g
SELECT f, m FROM (SELECT id / 10.0::float8 AS f, -max(id) AS m FROM item GROUP BY 1) a ORDER BY f::int, m
SELECT id::boolean, count(*) FROM (SELECT id, max(v) AS m FROM item GROUP BY id) a GROUP BY id::boolean, m
SELECT sum(p.v) FROM part p JOIN (SELECT a.g, b.v FROM (SELECT g FROM part GROUP BY g) a JOIN item b ON a.g = b.g GROUP BY a.g, b.v) f ON p.g = f.g

-- Equality beside null-safe equality in joins.
SELECT a.id, b.id FROM item a JOIN item b ON a.g IS NOT DISTINCT FROM b.g AND a.v = b.v
SELECT a.id, b.id FROM item a JOIN item b ON a.id IS NOT DISTINCT FROM b.id WHERE a.v = b.v
SELECT * FROM (SELECT a.v AS x, b.v AS y FROM item a JOIN item b ON a.id IS NOT DISTINCT FROM b.id) j WHERE x = y
SELECT count(*) FROM item a JOIN part b ON a.g IS NOT DISTINCT FROM b.g JOIN item c ON a.v = c.v
SELECT count(*) FROM item a CROSS JOIN part k JOIN part b ON a.id = b.id AND a.id + k.id = b.v

-- A constant condition above a total.
SELECT c FROM (SELECT 'total' AS k, count(*) AS c FROM item) a WHERE k = 'other'
SELECT count(*) FROM item GROUP BY ROLLUP (g) HAVING 1 = 0
SELECT g, count(*) FROM item GROUP BY ROLLUP (g) HAVING g IS NULL

-- A group key and its cast.
SELECT id FROM item GROUP BY id, id::boolean HAVING id > 10
SELECT f FROM (SELECT id / 4.0::float8 AS f FROM item) a GROUP BY f, f::int HAVING f > 2.6

-- IN lists with columns and NULLs.
SELECT id FROM item WHERE id IN (50, 51, 52, CASE WHEN g > 2 THEN 1 ELSE g END * 3)
SELECT id FROM item WHERE id IN (g, 50, 51, 52) AND id IN (v - 39, 60, 61, 62)
SELECT id FROM item WHERE id NOT IN (g, 50, 51, 52) OR id NOT IN (v - 39, 60, 61, 62)
SELECT id, v IN (10, 11, 12, 13) AND v IN (20, 21, 22, 23) FROM item
SELECT id FROM item WHERE v NOT IN (10, 11, 12, 13) OR v NOT IN (20, 21, 22, 23)
SELECT id FROM item WHERE v IN (10, 20, 30, 40) AND v NOT IN (20, 1, 2, NULL)

-- A constant on either side of a comparison.
SELECT id FROM item WHERE s > '5' AND '8' < s
SELECT id FROM item WHERE NOT (v = 10)
SELECT id FROM item WHERE (id - 13) / (g - 4) > 3
SELECT id FROM item WHERE s = '8' AND '8' = s

-- A minus is no bitwise NOT.
SELECT id, id & -id, id | -id, id # -id FROM item
SELECT id, -(id & g), -(id | g) FROM item

-- An exclusive or of NULL with itself.
SELECT id, g # g, g # (g # v), (g # v) # g FROM item

-- The remainder of a decimal by one.
SELECT p FROM price WHERE p = 7654321.17
SELECT p % 1 FROM price

-- A backslash in a regular expression.
SELECT x FROM (VALUES ('a\dir'),('dir'),('a/dir')) t(x) WHERE x ~ '\\dir'
SELECT x FROM (VALUES ('a\dir'),('adir'),('a/dir')) t(x) WHERE x ~ '^a\\dir$'

-- SIMILAR TO has SQL's wildcards.
SELECT id FROM item WHERE s SIMILAR TO '1%'
SELECT id FROM item WHERE s SIMILAR TO '_'

-- Functions of a constant time.
SELECT to_char(timestamp '2025-04-05 06:07:08', f) FROM (VALUES ('YYYY'),('MM')) t(f)
SELECT extract(epoch FROM interval '2 years'), extract(epoch FROM timestamp '2025-01-01 00:00:01.5' - timestamp '2025-01-01')
SELECT extract(milliseconds FROM timestamp '2025-01-01 00:00:01.2345'), extract(second FROM timestamp '2025-01-01 00:00:01.2345')
SELECT timestamptz '2025-01-01 12:00+00' AT TIME ZONE 'Asia/Tokyo'
SELECT date_trunc('second', timestamp '1969-06-01 10:00:00.5'), date_trunc('minute', timestamp '1969-06-01 10:00:30.5'), date_trunc('milliseconds', timestamp '1969-06-01 10:00:00.0005')

-- Functions of arrays and NULLs.
SELECT id, array_append(l, 4) FROM lists
SELECT id, ARRAY[NULL, NULL] FROM part
SELECT id, array_append(CASE WHEN id > 2 THEN l END, 4), array_prepend(4, nullif(l, ARRAY[1,9])) FROM lists

-- A random value is drawn once.
SELECT count(*) BETWEEN 9000 AND 11000 FROM big WHERE random() BETWEEN 0.3333 AND 0.6667
? SELECT count(*) FROM (SELECT coalesce(nullif(floor(random() * 2), 0), v) AS c FROM big) a WHERE c IS NULL
SELECT count(*) FROM (SELECT g, count(*) AS c FROM big GROUP BY g HAVING random() < 0.9) a WHERE c < 4285
SELECT count(*) BETWEEN 14000 AND 16000 FROM big a JOIN big b ON a.id = b.id WHERE a.id * 0 + random() < 0.5
SELECT count(*) BETWEEN 14000 AND 16000 FROM big a JOIN big b ON a.id = b.id AND (random() < 0.5 OR (a.v < 0 AND b.v < 0))

-- Subqueries that are empty, limited or hold NULLs.
SELECT id FROM item a WHERE EXISTS (SELECT 1 FROM part b WHERE b.g = a.id OFFSET 1)
SELECT id FROM item a WHERE EXISTS (SELECT count(*) FROM part b WHERE b.g = a.id)
SELECT id FROM item a WHERE EXISTS (SELECT 1 FROM (SELECT 1 FROM part b WHERE b.g = a.id LIMIT 1) c HAVING count(*) > 1)
SELECT id FROM item WHERE 77 NOT IN (SELECT g FROM part)
SELECT id FROM item a WHERE g NOT IN (SELECT g FROM part b WHERE b.id > a.id)
SELECT id FROM item a WHERE 0 IN (SELECT count(*) FROM part b WHERE b.g = a.id)
SELECT id FROM item WHERE v > ANY (SELECT v FROM item)
SELECT id FROM item WHERE (g IN (SELECT g FROM part)) IS NULL
SELECT count(*) FROM big WHERE id + 50000 NOT IN (SELECT nullif(id, 29999) FROM big)
SELECT id FROM item a WHERE EXISTS (SELECT 1 FROM (SELECT * FROM part s WHERE s.g = a.id) x CROSS JOIN part s)
SELECT (SELECT 1 FROM nothing) IS NULL, (SELECT id FROM item WHERE id > 99) IS NULL

-- Set operations that keep duplicates.
SELECT g FROM item INTERSECT ALL SELECT g FROM part
SELECT g FROM item EXCEPT ALL SELECT g FROM part

-- Sorts, aggregates and joins in each round of a recursive query.
WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + m FROM r, (SELECT min(id) AS m FROM item WHERE v > 0) a WHERE n < 5) SELECT n FROM r
WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + id FROM r, (SELECT id FROM item ORDER BY id LIMIT 1) a WHERE n < 5) SELECT n FROM r
WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT id + 3 FROM r JOIN item ON id = n) SELECT n FROM r
WITH RECURSIVE r(n) AS (SELECT 0 UNION ALL (SELECT id FROM item JOIN r ON id > n ORDER BY id LIMIT 1)) SELECT n FROM r
WITH RECURSIVE r(n) AS (SELECT 1 UNION SELECT (n * 3) % 7 FROM r) SELECT n FROM r

-- Groups and windows by a column that is constant on the padded side of an outer join.
SELECT b.g, count(*) FROM item a LEFT JOIN part b ON a.id = b.id AND b.g = 2 GROUP BY b.g
SELECT b.g, count(*) FROM big a LEFT JOIN part b ON a.v = b.id AND b.g = 2 GROUP BY b.g
SELECT a.id, count(*) OVER (PARTITION BY b.g) FROM item a LEFT JOIN part b ON a.id = b.id AND b.g = 2
SELECT a.id, b.k FROM item a FULL JOIN (SELECT id, 1 AS k FROM part) b ON a.id = b.id ORDER BY b.k, a.id
SELECT b.k FROM item a LEFT JOIN (SELECT id, 1 AS k FROM part) b ON a.id > b.id + 8 ORDER BY b.k DESC
SELECT a.id, b.k FROM part a LEFT JOIN (SELECT id, 1 AS k FROM item) b ON a.id = b.id ORDER BY b.k DESC, a.id

-- DISTINCT and a limit above a union of sorted limits.
WITH low AS (SELECT id FROM item ORDER BY id LIMIT 4) SELECT DISTINCT id FROM (SELECT id FROM low UNION ALL SELECT id FROM low UNION ALL SELECT id FROM low) a ORDER BY id LIMIT 4
SELECT n, count(*) FROM (SELECT n FROM generate_series(1,6) x(n) UNION ALL SELECT n FROM generate_series(1,7) y(n) UNION ALL SELECT n FROM generate_series(1,8) z(n)) a GROUP BY n ORDER BY n LIMIT 3
SELECT DISTINCT id FROM ((SELECT id FROM item ORDER BY id LIMIT 4) UNION ALL (SELECT id FROM part ORDER BY id LIMIT 4) UNION ALL (SELECT id FROM moment ORDER BY id LIMIT 4)) a ORDER BY id LIMIT 4

-- A window over all rows below a limit on a row number.
SELECT count(*) OVER () AS n, row_number() OVER (ORDER BY id) AS r FROM item ORDER BY r LIMIT 1
SELECT count(*) OVER () AS n, row_number() OVER (PARTITION BY 1 + 1 ORDER BY id) AS r FROM (SELECT 4 AS id UNION ALL SELECT 6 UNION ALL SELECT 8) a ORDER BY r LIMIT 1
SELECT count(*) OVER () AS n, row_number() OVER (PARTITION BY g ORDER BY id) AS r FROM item WHERE g = 2 ORDER BY r LIMIT 1

-- Row numbers of partitions below a limit without an order.
SELECT count(*) FROM (SELECT id, row_number() OVER (PARTITION BY g ORDER BY id ROWS UNBOUNDED PRECEDING) AS r FROM (SELECT id, g FROM big UNION ALL SELECT id + 30000, (id + 30000) % 7 FROM big) u LIMIT 20) a WHERE r = (id + 6) / 7
SELECT count(*) FROM (SELECT id, row_number() OVER (PARTITION BY g ORDER BY id) AS r FROM big LIMIT 9000) a WHERE r = (id + 6) / 7

-- A join's filter passes a computed column and two columns with one name.
SELECT x.id, x.t FROM part c JOIN (SELECT a.v AS id, b.v, b.id + 0 AS t FROM item a LEFT JOIN part b ON a.id = b.id) x ON c.v = x.v WHERE c.id = 1
SELECT a.id, b.id FROM (VALUES (29916::bigint)) c(id) JOIN (item a JOIN big b ON a.id = b.v % 12) ON c.id = b.id
SELECT a.id, b.id FROM (VALUES (3::bigint)) c(id) JOIN (big b JOIN big a ON a.id = b.id + 25000) ON c.id = b.id
SELECT a.id, b.id FROM (VALUES (3::bigint)) c(id) JOIN (big a JOIN big b ON a.id = b.id + 25000) ON c.id = b.id
SELECT a.id, b.id FROM (VALUES (3::bigint)) c(id) JOIN (big a LEFT JOIN big b ON a.id = b.id + 25000) ON c.id = b.id AND a.id + b.id > 0
SELECT a.v, b.v FROM (VALUES (900)) c(v) JOIN (SELECT a.id FROM item a) z ON true JOIN item a ON a.id = z.id JOIN part b ON a.id = b.id AND b.v = c.v
SELECT a.v, b.v FROM item a JOIN part b ON a.id = b.id WHERE b.v IN (SELECT 900)
SELECT a.v, b.v FROM part a JOIN item b ON a.id = b.id WHERE b.v IN (SELECT 40)
SELECT a.v, b.v FROM item a JOIN part b ON a.id = b.id GROUP BY a.v, b.v ORDER BY b.v LIMIT 1
SELECT a.id, b.id, d.id FROM (VALUES (3)) c(id) JOIN ((big a LEFT JOIN item b ON a.v = b.id) LEFT JOIN part d ON b.id = d.id) ON c.id = b.id

-- A sort by an expression that differs from a sorted one only in its operator.
SELECT id FROM (SELECT id, g, v FROM item ORDER BY id::float8 + v::float8, id LIMIT 20) a ORDER BY id::float8 - v::float8, id
SELECT n FROM (SELECT n, m FROM (SELECT id AS n, g AS m FROM item) z WHERE n % 5 = m ORDER BY m, n LIMIT 20) a ORDER BY n & 5, n
SELECT id FROM (SELECT id, v FROM item ORDER BY id > 5, id LIMIT 20) a ORDER BY id < 5, id

-- A sort by a sum of columns whose NULLs are at opposite ends, or by a negated one.
SELECT -f FROM (SELECT v::float8 AS f FROM item ORDER BY 1 LIMIT 20) a ORDER BY 1 DESC
SELECT f + 1 FROM (SELECT v::float8 AS f FROM item ORDER BY 1 NULLS FIRST LIMIT 20) a ORDER BY 1

-- A sort by a running count or sum of sorted values.
SELECT max(v) OVER (ORDER BY v ROWS 1 PRECEDING) AS c FROM item ORDER BY c
SELECT min(id) OVER (ORDER BY id ROWS 1 PRECEDING) AS c FROM item ORDER BY c DESC
SELECT min(id) OVER (ORDER BY id DESC ROWS 1 PRECEDING) AS c FROM item ORDER BY c
SELECT count(v) OVER (ORDER BY v ROWS 1 PRECEDING) AS c FROM item ORDER BY c
SELECT max(v) OVER (ORDER BY id ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING) AS c FROM item WHERE id < 7 ORDER BY c DESC

-- A sort by a time plus a month.
SELECT ts FROM (SELECT ts FROM month_end ORDER BY ts LIMIT 9) a ORDER BY ts + interval '1 month'

-- IN lists whose items are CASE expressions.
SELECT id FROM item WHERE s IN ('a', 'b', 'c', (CASE WHEN g > 2 THEN '2' ELSE s END) || '')
SELECT id FROM item WHERE id IN (50, 51, 52, CASE WHEN g > 2 THEN 1 ELSE g END)
SELECT id FROM fl WHERE f IN (50, 51, 52, CASE WHEN g > 2 THEN 1.5::float8 ELSE f END * 1.0::float8)
SELECT id FROM item WHERE id IN (50, 51, 52, (CASE WHEN g > 2 THEN 1 ELSE id END) % 100)

-- Two IN lists of columns without NULLs.
SELECT x FROM triple WHERE x IN (y, 50, 51, 52) AND x IN (z, 60, 61, 62)
SELECT x FROM triple WHERE x IN (y, 50, 51, 52) AND x NOT IN (z, 60, 61, 62)
SELECT x FROM triple WHERE x NOT IN (y, 50, 51, 52) OR x NOT IN (z, 60, 61, 62)
SELECT x & -x, x | -x, -(x & y) FROM triple

-- A minus before a float or a constant is no bitwise NOT.
SELECT -(5 & x), -5 & 5 FROM triple

-- Comparisons of text with constants on the left.
SELECT id FROM item WHERE '8' > s AND s < '4'
SELECT id FROM item WHERE '4' < s AND '4' <= s
SELECT id FROM item WHERE '4' < s AND s >= '4'
SELECT id FROM item WHERE v = 10 AND 10 = v
SELECT id FROM item WHERE '4' <= s AND '4' < s
SELECT id FROM item WHERE s >= '4' AND '4' < s

-- A sum of a constant over a series.
SELECT sum(c) FROM (SELECT 3::bigint AS c FROM (VALUES (1)) t(n) OFFSET 1) a
SELECT count(DISTINCT c) FROM (SELECT 3 AS c FROM generate_series(1,5) t(n) WHERE n * n = 7) a
SELECT sum(c) FROM (SELECT n, 2::bigint AS c FROM (VALUES (1),(2),(3)) t(n)) a JOIN (VALUES (1)) b(n) ON a.n = b.n
SELECT count(DISTINCT n) FROM (VALUES (1),(2),(3)) t(n) WHERE n = 9

-- Arrays with NULL as peers, sorted first.
SELECT id, count(*) OVER (ORDER BY l) FROM (VALUES (1, ARRAY[NULL::int]), (2, ARRAY[3]), (3, ARRAY[NULL::int])) t(id, l)
SELECT id, count(*) OVER (ORDER BY l NULLS FIRST) FROM (VALUES (1, ARRAY[NULL::int]), (2, ARRAY[3]), (3, ARRAY[NULL::int])) t(id, l)
SELECT id FROM lists ORDER BY l DESC NULLS LAST, id
SELECT id FROM lists ORDER BY l NULLS FIRST, id
SELECT id FROM lists WHERE l > ARRAY[2,5]

-- The top rows of nested outer joins with columns of one name.
SELECT a.id, b.id FROM big a LEFT JOIN big b ON a.id = 30001 - b.id LEFT JOIN part d ON d.id = b.id ORDER BY b.id LIMIT 2
SELECT a.id, b.id FROM big a JOIN big b ON a.id = 30001 - b.id JOIN item d ON d.id = b.g ORDER BY b.id DESC LIMIT 2
SELECT a.id, b.id FROM big a JOIN big b ON a.id = 30001 - b.id JOIN item d ON d.id = b.g ORDER BY a.id DESC LIMIT 2
SELECT a.id, b.id FROM big a JOIN big b ON a.id = 30001 - b.id JOIN item d ON d.id = b.g ORDER BY b.id LIMIT 2

-- A join's filter passes nested outer joins with columns of one name.
SELECT a.id, b.id, d.id FROM (VALUES (3)) c(id) JOIN ((item a JOIN part b ON a.g = b.id) JOIN part d ON b.id = d.id) ON c.id = b.id
SELECT a.id, b.id, d.id FROM (VALUES (3)) c(id) JOIN ((item a LEFT JOIN part b ON a.g = b.id) LEFT JOIN part d ON b.id = d.id) ON c.id = b.id

-- A correlated subquery with equality on a column with NULLs.
SELECT id, (SELECT count(*) FROM item b JOIN part c ON b.g = c.g WHERE b.id >= a.id AND c.id <= a.id) FROM item a
SELECT id FROM item a WHERE EXISTS (SELECT 1 FROM (SELECT v FROM item b WHERE b.id >= a.id LIMIT 50) x JOIN (SELECT v FROM item c WHERE c.id <= a.id LIMIT 50) y ON x.v = y.v)
SELECT id FROM item a WHERE v = (SELECT max(v) FROM item b WHERE b.id <= a.id AND b.id >= a.id)
SELECT a.id FROM item a, LATERAL (SELECT max(v) AS m FROM item b WHERE b.id <= a.id AND b.id >= a.id) x WHERE a.v = x.m

-- A longer sort above a sorted limit.
SELECT g, id FROM (SELECT g, id FROM item ORDER BY g LIMIT 8) a ORDER BY g, id DESC
SELECT g, v FROM (SELECT g, v FROM item ORDER BY g LIMIT 8) a ORDER BY g, v

-- Both zeros in a long IN list.
SELECT id FROM fl WHERE f IN (0, 11, 12, 13, 14)
SELECT id FROM fl WHERE f NOT IN (0, 11, 12, 13, 14)

-- A sort by a column that is constant on the padded side of an outer join.
SELECT a.id, b.k FROM item a LEFT JOIN (SELECT id, 1 AS k FROM part) b ON a.id = b.id ORDER BY b.k DESC, a.id
SELECT a.id, b.g FROM item a LEFT JOIN part b ON a.id = b.id AND b.g = 2 ORDER BY b.g, a.id

-- The correlation of large values in groups.
SELECT g, corr(id + 3000000000.0::float8, v + 3000000000.0::float8) AS approx1 FROM item WHERE g < 3 GROUP BY g

-- Null-safe equality in the second of two joins.
SELECT count(*) FROM item a JOIN item c ON a.v = c.v JOIN part b ON a.g IS NOT DISTINCT FROM b.g

-- The date of a unique time is not unique.
SELECT ts::date, count(*) FROM (SELECT timestamp '2025-01-01' + id * interval '1 hour' AS ts, max(g) AS m FROM item GROUP BY 1) a GROUP BY ts::date, m

-- An empty scalar subquery of a NOT NULL column is NULL.
SELECT id FROM item WHERE (SELECT id FROM part WHERE id > 99) IS NULL

-- A filter above an outer join of tables with columns of one name.
SELECT * FROM part a RIGHT JOIN item b USING (id) WHERE a.v IS NULL
SELECT * FROM item a LEFT JOIN part b USING (id) WHERE b.g IS NULL
SELECT * FROM item a LEFT JOIN part b ON a.id = b.id WHERE b.id IS NULL
SELECT b.*, a.* FROM item a FULL JOIN part b ON a.id = b.id WHERE a.v IS NULL
CREATE TABLE lefts AS SELECT g AS id, g % 5 AS k, g % 7 AS f FROM generate_series(1, 50) g
CREATE TABLE rights AS SELECT g AS id, g % 3 AS n FROM generate_series(3, 9) g
SELECT l.id, l.k FROM lefts l FULL JOIN rights r ON l.k = r.id ORDER BY 1 NULLS FIRST, r.n NULLS FIRST, l.f, l.id, r.id DESC
SELECT s.k = ANY (SELECT 3 FROM rights), s.k FROM (SELECT DISTINCT l.id % 17 AS k, 1 AS one FROM lefts l GROUP BY 1 ORDER BY one, k DESC OFFSET 9) s
CREATE TABLE moving AS SELECT g AS id, CASE WHEN g = 2 THEN 1e20 WHEN g % 5 = 0 THEN NULL ELSE g % 3 END::float8 AS f, g / 4 AS k FROM generate_series(1, 40) g
SELECT id, sum(f) OVER w, avg(f) OVER w AS approx1, stddev(f) OVER w AS approx2, regr_slope(id, k) OVER w AS approx3, string_agg(k::text, ',') OVER w FROM moving WINDOW w AS (ORDER BY id ROWS 2 PRECEDING)
SELECT id, sum(f) FILTER (WHERE k <> 3) OVER w, covar_pop(id, k) OVER w AS approx1, regr_count(f, k) OVER w FROM moving WINDOW w AS (ORDER BY k RANGE BETWEEN 1 FOLLOWING AND 2 FOLLOWING)
SELECT s.id FROM (SELECT id FROM lefts ORDER BY f DESC, id DESC OFFSET 45) s FULL JOIN rights ON true
WITH RECURSIVE few AS (SELECT id FROM lefts UNION ALL SELECT n FROM rights ORDER BY 1 DESC LIMIT 3 OFFSET 1) SELECT * FROM few
SELECT id FROM lefts ORDER BY char_length(k::text) <= 0 DESC NULLS FIRST, id LIMIT 3
SELECT k, array_agg(id ORDER BY -coalesce(f, '0'), id DESC), min(place) FROM (SELECT id, k, f, dense_rank() OVER (PARTITION BY k ORDER BY abs(CASE WHEN id < 9 THEN k ELSE f END) DESC) AS place FROM moving) s GROUP BY k
SELECT k <> ALL (SELECT n FROM rights), id, id, bit_or(f) OVER (ORDER BY lefts.id ROWS 1 PRECEDING) FROM lefts
SELECT l.id, u.k FROM lefts l FULL JOIN unnest(ARRAY[10, -50]) u(k) ON l.id = u.k
SELECT d.k FROM (SELECT d.k, count(DISTINCT r.id) FROM (SELECT DISTINCT k FROM lefts) d, rights r GROUP BY r.n, d.k) d
SELECT l.id FROM lefts l, LATERAL (SELECT count(DISTINCT r.id) FROM rights r WHERE r.id = l.k OR true GROUP BY r.n) s
SELECT o.id FROM lefts o WHERE EXISTS (SELECT 1 FROM lefts l JOIN rights r ON l.k = r.n WHERE r.id = o.id AND l.id = o.f)
SELECT o.id FROM lefts o WHERE EXISTS (SELECT l.id FROM lefts l JOIN rights r ON l.k = r.n WHERE r.id = o.id)
SELECT o.id FROM lefts o WHERE o.k <= (SELECT sum(l.f) FROM lefts l JOIN rights r ON l.k = r.n WHERE r.id = o.id AND l.id = o.f)
CREATE VIEW doubled AS SELECT k, unnest(ARRAY[1, 2]) AS u FROM (SELECT k FROM lefts GROUP BY k) g
SELECT k, count(*) FROM doubled GROUP BY k
SELECT DISTINCT k FROM doubled
SELECT k, u, sum(u) OVER (ORDER BY k) FROM doubled ORDER BY k, u DESC
WITH pairs AS (SELECT g.k, r.n FROM (SELECT k FROM lefts GROUP BY k) g, rights r GROUP BY g.k, r.n) SELECT k, count(*) FROM pairs GROUP BY k
SELECT k, id FROM (SELECT DISTINCT d.k, r.id FROM (SELECT DISTINCT k FROM lefts) d, rights r) s ORDER BY k, id DESC
SELECT l.id FROM lefts l LEFT JOIN doubled d ON l.k = d.k
SELECT l.id FROM lefts l, LATERAL (SELECT DISTINCT r.n FROM rights r WHERE r.id <> l.k GROUP BY r.n) s
SELECT id FROM lefts l WHERE EXISTS (SELECT r.n::text FROM rights r WHERE r.n = l.id) AND k < (SELECT sum(id) AS n FROM rights r WHERE r.n = l.id)
WITH RECURSIVE both_ids AS (WITH lefts AS (SELECT 100 AS id) SELECT id FROM lefts UNION ALL SELECT 2) SELECT * FROM both_ids
SELECT id, sum(k) OVER (PARTITION BY 1 > f / 10 ORDER BY id), count(*) OVER (PARTITION BY k, id * 2 > 30), rank() OVER (PARTITION BY true ORDER BY k) FROM moving
SELECT k, sum(count(*)) OVER (PARTITION BY k + 1 > 2) FROM lefts GROUP BY ROLLUP (k)
SELECT id, m.k, l.k, max(m.k) OVER (PARTITION BY l.k * 2 > m.k) FROM moving m JOIN lefts l USING (id)

-- Grouping sets beside a unique key, and with positions.
CREATE TABLE numbered_item (id INT PRIMARY KEY, g INT, v INT)
INSERT INTO numbered_item VALUES (1, 1, 30), (2, 1, 10), (3, 2, 20), (4, NULL, 5)
SELECT id, g, grouping(id, g), count(*) FROM numbered_item GROUP BY id, ROLLUP (g)
SELECT id, g, sum(v) FROM numbered_item GROUP BY 1, CUBE (2)
SELECT id, g AS x, v, v / 20 AS y FROM numbered_item GROUP BY id, ROLLUP (x, v / 20)
SELECT g AS x, v / 20 AS y, count(*) FROM numbered_item GROUP BY ROLLUP (1, 2)
SELECT g AS x, n, count(*) FROM (SELECT g, count(*) AS n FROM numbered_item GROUP BY g) counts GROUP BY x, ROLLUP (n)

-- The limit of a correlated subquery whose order is passed on.
SELECT id, (SELECT array_agg(id) FROM (SELECT b.id FROM numbered_item b WHERE b.id <> a.id ORDER BY b.v LIMIT 2) least_two) FROM numbered_item a
SELECT id, (SELECT id FROM (SELECT b.id FROM numbered_item b WHERE b.id <> a.id ORDER BY b.v) sorted LIMIT 1) FROM numbered_item a
SELECT id, EXISTS ((SELECT b.id FROM numbered_item b WHERE b.id <> a.id ORDER BY b.v LIMIT 1) EXCEPT ALL SELECT 4) FROM numbered_item a
