"""The operators and functions of each result type, as weighted templates. A line has a weight, and templates that share it, between ` ; `.

`{text}` is an expression of that type, `{number}` one of a family in FAMILIES, and `{text!}` only a column or a constant.
`{unit}` is one of the words in WORDS. `{same}` has the result's type, `{other}` compares with it, and `{untyped}` is a string literal.

A decimal becomes text only through a cast with a scale, because trailing zeros are an intended difference.
"""

from .tree import Type
from .values import EXACT, INTEGERS, MOMENTS, NUMBERS, SORTABLE

FAMILIES = {type.value: (type,) for type in Type} | {
    "integer": (Type.INT, *INTEGERS),
    "exact": EXACT,
    "number": (*EXACT, *NUMBERS),
    "moment": MOMENTS,
    "stamp": (Type.TIMESTAMP, Type.TIMESTAMPTZ),
    "printable": (*INTEGERS, *MOMENTS, Type.TEXT, Type.TEXT, Type.BOOL),
    "sortable": SORTABLE,
}


def quoted(words: str, separator: str = " ") -> list[str]:
    return [f"'{word}'" for word in words.split(separator)]


DATE_FIELDS = "year year month month day day quarter week dow doy isodow isoyear epoch decade century"
TIME_FIELDS = "hour hour minute second epoch milliseconds microseconds"
WORDS = {
    "compare": "= = = <> != < <= > >=".split(),
    "not": ["", "", "NOT "],
    "sign": ["+", "-"],
    "small": "0 1 1 2 2 3 5".split(),
    "offset": "0 1 1 2 2 3 5 -1 -2".split(),
    "positive": "1 2 3 4 7 10".split(),
    "divisor": "2 3 4 7 10 -2 -3".split(),
    "places": "0 1 1 2 2 3 -1".split(),
    "factor": "0.5 1.5 0.25 2.5".split(),
    "scale": ["numeric(14,2)", "numeric(12,0)", "decimal(15,1)", "numeric(24,4)"],
    "date_field": DATE_FIELDS.split(),
    "time_field": TIME_FIELDS.split(),
    "stamp_field": f"{DATE_FIELDS} {TIME_FIELDS}".split(),
    "interval_field": f"year month day day epoch {TIME_FIELDS}".split(),
    "part": quoted("year month day dow doy week quarter hour minute second epoch"),
    "unit": quoted("year quarter month month week day day hour minute second milliseconds decade"),
    "zone": quoted("UTC UTC Europe/Berlin Europe/Berlin America/New_York Asia/Kolkata"),
    "like": quoted(r"a% %a% %c _ a_c A% % %\% a\_c %é% ___ %b% É%  anna %.% %\\%"),
    "similar": quoted("(a|A)% a %(b|c) [a-c]+ _b_ a.c %[0-9]{2}% ab?c* (paid|open) % n"),
    "regex": quoted(r"^a c$ [0-9]+ a.c ^[A-Z] (a|b)+ \d \s ^$ n{2} ^(.)(.) \w+ é [[:upper:]] b*"),
    "replacement": quoted(r"X  <\&> \1 $1 -"),
    "needle": quoted("a|b|,| |an|é|ab|", "|"),
    "stamp_pattern": quoted(
        'YYYY-MM-DD|YYYY-MM|DD.MM.YYYY|HH24:MI:SS|YYYY-MM-DD HH24:MI:SS.MS|Mon DD, YYYY|FMMonth FMDD|Day|Dy|IYYY-IW|YYYY"Q"Q|HH12:MI AM|'
        "DDD|D|MON YY|Month|SS.US|WW",
        "|",
    ),
    "number_pattern": quoted("999 FM999.00 9,999.99 0000 S999.9 FM9999990.0 990.99MI"),
    "int_text": quoted("12| 7 |-3|+5|007", "|"),
    "decimal_text": quoted("1.5|-0.25| 2.50 |1e2|.5|12", "|"),
    "bool_text": quoted("t true FALSE yes no on off 1 0 f"),
    "date_text": quoted("2024-02-29|2024-1-5|20240131|2024-03-01 10:00:00|2023-12-31T23:00:00", "|"),
    "stamp_text": quoted("2024-02-29|2024-02-29 10:30|2024-01-31T23:59:59.5|2024-03-01 00:30:00+02|2024-03-01T00:00:00Z", "|"),
}

# For each type whose equal values look the same.
EXTREMA = """
2 greatest({same}, {same}) ; least({same}, {same}) ; greatest({same}, {same}, {same!}) ; least({same}, NULL, {same})
"""
CONDITIONAL = """
3 CASE WHEN {bool} THEN {same} ELSE {same} END ; CASE WHEN {bool} THEN {same} END
1 CASE WHEN {bool} THEN {same} WHEN {bool} THEN NULL ELSE {same} END ; CASE {int} WHEN {small} THEN {same} WHEN {int!} THEN {same} END
0.3 CASE {text} WHEN {text!} THEN {same} ELSE {untyped} END ; coalesce({same}, {untyped})
3 coalesce({same}, {same}) ; coalesce({same}, {same!}) ; coalesce({same}, NULL, {same})
1 nullif({same}, {same})
"""
# Predicates about a value of any type.
PREDICATES = """
20 {same} {compare} {other}
3 {same} {compare} {untyped}
4 {same} IS {not}NULL
3 {same} IS {not}DISTINCT FROM {other}
3 {same} {not}BETWEEN {other} AND {other}
0.3 {same} {not}BETWEEN SYMMETRIC {same!} AND {same!} ; {same} {compare} NULL
3 {same} {not}IN ({other!}, {other!}) ; {same} {not}IN ({same!}, NULL, {same!})
1.5 {same} {not}IN ({untyped}, {untyped}, {untyped}, {untyped})
0.5 {same} = ANY (ARRAY[{same!}, {same!}]) ; {same} <> ALL (ARRAY[{same!}, {same!}])
0.4 ({same}, {int!}) {compare} ({same}, {int!}) ; ({same}, {int!}) {not}IN (({same!}, {small}), ({same!}, {int!}))
"""
FORMS = {
    Type.BOOL: """
12 {bool} AND {bool} ; {bool} OR {bool}
3 NOT {bool}
2 {bool} IS {not}TRUE ; {bool} IS {not}FALSE ; {bool} IS {not}UNKNOWN
4 {text} {not}LIKE {like} ; {text} {not}ILIKE {like}
0.5 {text} LIKE {text!} || '%' ; {text} LIKE '%!%' ESCAPE '!' ; starts_with({text}, {needle})
1 {text} {not}SIMILAR TO {similar}
2 {text} ~ {regex} ; {text} ~* {regex} ; {text} !~ {regex} ; {text} !~* {regex}
4 {stamp!} - {moment!} {compare} {interval!} ; {stamp} - {stamp} {compare} {interval} ; {date} - {date} {compare} {int}
0.6 {int}::int::boolean ; {bool_text}::boolean ; {bool}::text::boolean
0.6 {int} = ANY ({ints}) ; {int} {compare} ALL ({ints}) ; {text} = ANY ({texts}) ; {ints} @> {ints} ; {ints} && {ints} ; {ints} = {ints}
0.1 ({moment!}, {moment!}) OVERLAPS ({moment!}, {moment!})
""",
    Type.INT: """
14 {int} + {int} ; {int} - {int} ; {int} * {int}
6 {int} / {divisor} ; {int} % {divisor} ; {int} / nullif({int}, 0) ; mod({int}, {divisor})
3 -{int} ; abs({int})
0.6 {int} & {int} ; {int} | {int} ; {int} # {int} ; ({int} % 9999)::int << {small} ; {int} >> {small} ; gcd({int}, {int})
4 length({text}) ; char_length({text}) ; octet_length({text}) ; strpos({text}, {needle}) ; position({needle} IN {text!}) ; ascii({text})
3 {date} - {date}
4 {decimal!}::int ; CAST({decimal} AS integer) ; {double}::int ; {real}::smallint ; {bool}::int ; {int}::smallint ; {int}::text::int
1 {int_text}::int ; {int} + {int_text} ; extract(year FROM {moment})::int ; (({int} % 10) ^ 2)::int
0.8 cardinality({ints}) ; array_length({texts}, 1) ; ({ints})[{small}] ; array_position({ints}, {int})
0.3 width_bucket({exact}, 0, 100, 4) ; num_nulls({sortable}, {sortable})
""",
    Type.BIGINT: """
10 {bigint} + {integer} ; {integer} - {bigint} ; {bigint} * {int}
4 {bigint} / {divisor} ; {bigint} % {divisor} ; {bigint} / nullif({integer}, 0)
2 -{bigint} ; abs({bigint})
4 {int}::bigint ; CAST({decimal} AS bigint) ; {double}::bigint ; {bigint}::text::bigint ; coalesce({int}, {bigint})
0.5 extract(epoch FROM {moment})::bigint
""",
    Type.DECIMAL: """
14 {decimal} + {exact} ; {exact} - {decimal} ; {decimal} * {exact!} ; {int} * {decimal}
1 {decimal} % {divisor} ; mod({decimal}, {factor}) ; div({decimal}, {divisor})
2 -{decimal} ; abs({decimal})
7 round({decimal}, {places}) ; round({decimal}) ; trunc({decimal}, {places}) ; floor({decimal}) ; ceil({decimal}) ; round({int}, {places})
0.5 sign({decimal}) ; trunc({decimal})
2 round({decimal} / {divisor}, {places}) ; floor({exact} / {factor} * 100) ; ({int!} / 7.0 * 7)::int::numeric
4 {exact}::{scale} ; CAST({decimal} AS {scale}) ; {double!}::{scale} ; {real!}::{scale} ; {exact}::numeric
1 {decimal_text}::numeric ; {decimal}::text::{scale} ; {decimal} + {decimal_text}
1.5 coalesce({integer}, {decimal}) ; CASE WHEN {bool} THEN {decimal} ELSE {integer} END ; greatest({decimal}, {integer})
7 extract({date_field} FROM {date}) ; extract({stamp_field} FROM {stamp}) ; extract({stamp_field} FROM {stamp})
2 extract({interval_field} FROM {interval}) ; extract({interval_field} FROM {stamp} - {stamp}) ; extract({time_field} FROM {time})
""",
    Type.REAL: """
4 -{real} ; abs({real}) ; {int}::real ; {decimal!}::real ; {double!}::real
""",
    Type.DOUBLE: """
8 {double} + {double} ; {double} - {int} ; {double} * {decimal!} ; {double} / {divisor} ; {double} * {int}
2 -{double} ; abs({double})
4 round({double}) ; floor({double}) ; ceil({double}) ; trunc({double}) ; sign({double}) ; floor({int})
3 {exact!}::double precision ; CAST({int} AS float) ; {real!}::float8 ; {decimal_text}::float8 ; {double}::text::float8
1 coalesce({double}, {exact!}) ; CASE WHEN {bool} THEN {int} ELSE {double} END
2 date_part({part}, {moment})
""",
    Type.APPROXIMATE: """
8 {decimal} / nullif({exact}, 0) ; {exact} / {factor} ; {int}::numeric / {divisor} ; 100.0 * {int} / nullif({int}, 0)
3 {number} / nullif({double}, 0) ; {real} + {real} ; {real} * {exact!} ; {real} / {divisor}
4 {number!} ^ {small} ; {int!} ^ 2 ^ {small} ; abs({number}) ^ 0.5 ; power({number!}, {small}) ; {int} * 2 ^ {small} ; 2 ^ {offset}
3 sqrt(abs({number})) ; ln(abs({number}) + 1) ; log(abs({number}) + 1) ; exp({exact} % 10) ; log(2, abs({decimal}) + 1) ; cbrt({number})
1 sin({int!} % 100) ; cos({double!}) ; atan({number}) ; atan2({int}, {positive}) ; degrees({number}) ; radians({number}) ; pi() * {number}
3 {approximate} * {exact!} ; abs({approximate}) ; coalesce({approximate}, 0) ; CASE WHEN {bool} THEN {approximate} END ; -{approximate}
1 extract(epoch FROM {interval}) / 3600 ; extract({date_field} FROM {moment}) / {divisor}
""",
    Type.TEXT: """
7 {text} || {text} ; {text} || {text} ; {text} || {printable} ; {integer} || {text}
3 concat({printable}, {printable}) ; concat_ws({needle}, {text}, {printable}, {text!})
5 upper({text}) ; lower({text}) ; upper({text}) ; lower({text}) ; initcap({text})
3 trim({text}) ; ltrim({text}) ; rtrim({text}, {needle}) ; btrim({text}, {needle}) ; trim(LEADING {needle} FROM {text})
4 substring({text} FROM {offset} FOR {small}) ; substr({text}, {offset}) ; substr({text}, {int!}, {small}) ; substring({text}, {small}, 2)
3 left({text}, {offset}) ; right({text}, {offset}) ; left({text}, {int!})
3 replace({text}, {needle}, {text!}) ; split_part({text}, {needle}, {positive}) ; split_part({text}, {needle}, -1)
2 lpad({text}, {positive}, {needle}) ; rpad({text}, {positive}) ; repeat({text}, {offset}) ; reverse({text}) ; md5({text})
2 regexp_replace({text}, {regex}, {replacement}) ; regexp_replace({text}, {regex}, {replacement}, 'g') ; substring({text} FROM {regex})
0.6 translate({text}, 'abé', 'xy') ; overlay({text} PLACING 'xy' FROM {positive}) ; chr(65 + {small}) ; to_hex({int}::int)
0.4 format('%s: %s', {printable}, {text}) ; (regexp_match({text}, {regex}))[1]
5 {printable}::text ; CAST({printable} AS varchar) ; {exact}::{scale}::text ; {text}::varchar({positive})
1.5 {double!}::text ; {real!}::text ; {time}::text ; {interval}::text
4 to_char({moment}, {stamp_pattern})
0.8 to_char({exact!}, {number_pattern})
0.2 to_char({interval}, 'HH24:MI:SS') ; {ints}::text
0.8 array_to_string({texts}, {needle}) ; array_to_string({ints}, ',', '*') ; ({texts})[{small}]
""",
    Type.DATE: """
8 {date} + {int} ; {date} - {int} ; {int!} + {date}
6 {stamp}::date ; CAST({stamp} AS date) ; date({stamp}) ; date_trunc({unit}, {moment})::date
1.5 {date}::text::date ; {date_text}::date ; make_date(2020 + {small}, {positive}, 28)
0.5 to_date(to_char({moment}, 'DD.MM.YYYY'), 'DD.MM.YYYY')
""",
    Type.TIME: """
8 {time} {sign} {interval} ; {stamp}::time ; CAST({timestamp} AS time)
1 make_time({small}, {positive}, {factor}) ; {time}::text::time ; {interval!} + {time}
""",
    Type.TIMESTAMP: """
12 {timestamp} {sign} {interval} ; {date} {sign} {interval}
2 {date} + {time} ; {interval} + {timestamp} ; {interval} + {date} ; {time} + {date} ; {timestamp} {sign} {time}
5 date_trunc({unit}, {timestamp})
4 {moment}::timestamp ; CAST({date} AS timestamp) ; {timestamp}::text::timestamp ; {stamp_text}::timestamp
2 {timestamptz} AT TIME ZONE {zone}
1 coalesce({date}, {timestamp}) ; greatest({timestamp}, {date}) ; {timestamp} + '1 day'
1 make_timestamp(2024, {positive}, 28, {small}, 30, {factor}) ; {timestamp}::timestamp(0) ; {timestamp}::timestamp(3)
0.5 date_bin('15 minutes', {timestamp}, TIMESTAMP '2001-01-01') ; date_bin('7 days', {timestamp}, TIMESTAMP '2024-01-01')
""",
    Type.TIMESTAMPTZ: """
8 {timestamptz} {sign} {interval}
5 date_trunc({unit}, {timestamptz}) ; date_trunc({unit}, {date})
4 {moment}::timestamptz ; {timestamptz}::text::timestamptz ; {stamp_text}::timestamptz
2 {timestamp} AT TIME ZONE {zone}
1.5 coalesce({timestamptz}, {moment}) ; least({moment}, {timestamptz}) ; to_timestamp({integer!}) ; {interval} + {timestamptz}
0.5 to_timestamp(to_char({moment}, 'YYYYMMDD HH24MI'), 'YYYYMMDD HH24MI') ; make_timestamptz(2024, {positive}, 1, {small}, 0, 0)
""",
    Type.INTERVAL: """
12 {stamp} - {stamp} ; {stamp} - {stamp} ; {stamp} - {date} ; {date} - {stamp}
1.5 {time} - {time}
4 {interval} {sign} {interval} ; {interval} {sign} {interval} ; -{interval}
5 {interval} * {int!} ; {int} * {interval!} ; {interval} / {divisor} ; {interval} * {factor}
3 age({moment}, {moment})
1.5 make_interval(days => {int}) ; make_interval(0, {small}, 0, {int!}, {small}) ; make_interval(hours => {int!}, mins => {small})
1 justify_days({interval}) ; justify_hours({interval}) ; justify_interval({interval}) ; date_trunc('hour', {interval})
1 ({int} || ' days')::interval ; {interval}::text::interval ; {time}::interval ; INTERVAL '2' DAY
""",
    Type.INTS: """
8 ARRAY[{int}, {int}] ; ARRAY[{int!}, NULL, {int}]
4 {ints} || {ints} ; array_append({ints}, {int}::int) ; array_remove({ints}, {small}) ; ({ints})[{small}:{positive}] ; {ints} || {small}
""",
    Type.TEXTS: """
8 ARRAY[{text}, {text}] ; string_to_array({text}, {needle})
1 regexp_split_to_array({text}, {regex}) ; array_cat({texts}, {texts})
""",
}


def parse(table: str) -> dict[str, float]:
    weights: dict[str, float] = {}
    for line in filter(None, table.splitlines()):
        weight, _, rest = line.partition(" ")
        templates = rest.split(" ; ")
        for template in templates:
            weights[template] = weights.get(template, 0) + float(weight) / len(templates)
    return weights


def forms_of(type: Type) -> dict[str, float]:
    generic = (CONDITIONAL if type in (*SORTABLE, Type.INTERVAL) else "") + (EXTREMA if type in SORTABLE else "")
    share = 0.2 if type == Type.BOOL else 0.7
    return parse(FORMS[type]) | {template: weight * share for template, weight in parse(generic).items()}


WEIGHTS = {type: forms_of(type) for type in FORMS}
PREDICATE_WEIGHTS = parse(PREDICATES)
