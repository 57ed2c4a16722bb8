//! `klamm produce` reads files as people save them: text with a byte order mark, CSV, and JSON arrays.

use std::{io::Write as _, process::Stdio};

use super::{Broker, klamm, utf16};

impl Broker {
    /// Produces an input to a new topic. Returns its records as lines of `KEY=VALUE`, standard error, and whether the command succeeded.
    fn load(&self, topic: &str, flags: &str, input: impl AsRef<[u8]>) -> (String, String, bool) {
        self.run_ok(&format!("topic|create|{topic}"), "");
        let (_, stderr, succeeded) = self.run(&format!("produce|{topic}|{flags}"), input.as_ref());
        (self.run_ok(&format!("consume|{topic}|-e|-K|="), ""), stderr, succeeded)
    }
}

#[test]
fn text_with_a_byte_order_mark_is_sent_as_utf8() {
    let broker = Broker::start();
    let text = "änn,tea\nbob,🛋\n";
    let big_endian: Vec<u8> = utf16(text).chunks(2).flat_map(|unit| [unit[1], unit[0]]).collect();
    for (index, (flags, input)) in [
        ("", format!("\u{feff}{text}").into_bytes()),
        ("", utf16(text)),
        ("", big_endian),
        ("--encoding|utf-16le", utf16(text)[2..].to_vec()),
    ]
    .into_iter()
    .enumerate()
    {
        let (records, stderr, succeeded) = broker.load(&format!("t{index}"), &format!("-K|,|{flags}"), input);
        assert!(succeeded && records == "änn=tea\nbob=🛋\n", "{index}: {records} {stderr}");
    }
    let (records, stderr, succeeded) = broker.load("unmarked", "", &utf16("Привет\nмир\n")[2..]);
    assert!(!succeeded && records.is_empty() && stderr.contains("such as utf-16le"), "{stderr}");
    let (records, stderr, succeeded) = broker.load("cut", "", &utf16("a\nb")[..7]);
    assert!(
        !succeeded
            && records == "=a\n"
            && stderr.contains("line 2: ")
            && stderr.contains("the lines before it were sent"),
        "{stderr}"
    );

    broker.run_ok("produce|bytes|--encoding|binary", b"\xff\xfea\0\n");
    broker.run_ok("produce|bytes", b"\0\xff\xfe\x80\n");
    let json = broker.run_ok("consume|bytes|-e|--json", "");
    assert!(
        json.contains(r#""value_base64":"//5hAA==""#) && json.contains(r#""value_base64":"AP/+gA==""#),
        "{json}"
    );
}

#[test]
fn csv_rows_become_objects_with_unchanged_values() {
    let broker = Broker::start();
    let expected = r#"1={"id":1,"name":"Köln; \"K\"","zip":"01067","card":"12345678901234567890","price":1234.50,"day":"01.02.2026"}
2={"id":2,"name":"a\nb","zip":"80331","card":"7","price":null,"day":""}
"#;
    let rows = "id;name;zip;card;price;day\r\n1;\"Köln; \"\"K\"\"\";01067;12345678901234567890;1.234,50;01.02.2026\r\n2;\"a\nb\";80331;7;;\r\n";
    let windows_1252 =
        Vec::from_iter(format!("Sales\r\n\r\n{rows}").chars().map(|character| character as u8));
    let (_, stderr, succeeded) = broker.load("unnamed", "--format|csv", &windows_1252);
    assert!(
        !succeeded && stderr.contains("line 4: the file is not UTF-8; name the encoding, such as --encoding"),
        "{stderr}"
    );
    for (format, input) in [
        ("--format|csv", &b"id,name\n1,Anna\n2,Bj\xf6rn\n"[..]),
        ("--json", b"{\"value\":\"a\"}\n{\"value\":\"\xf6\"}\n"),
    ] {
        let (records, stderr, succeeded) = broker.load(&format!("late{}", input.len()), format, input);
        assert!(!succeeded && records.is_empty() && stderr.contains("nothing was written"), "{stderr}");
    }
    for (topic, input, warning) in [
        ("sheet", windows_1252, "skipped 1 title row"),
        ("unicode", utf16(&rows.replace(';', "\t").replace("Köln\t", "Köln;")), "1.234,50 as 1234.50"),
    ] {
        let (records, stderr, succeeded) =
            broker.load(topic, "--format|csv|--key-column|id|--encoding|windows-1252", input);
        assert!(succeeded && stderr.contains(warning), "{stderr}");
        assert_eq!(records, expected);
    }

    let (records, stderr, succeeded) = broker.load("torn", "--format|csv", "a,b\n1,\"x\ny\"\n2\n3,z\n");
    assert_eq!(records, "={\"a\":1,\"b\":\"x\\ny\"}\n={\"a\":3,\"b\":\"z\"}\n");
    assert!(
        !succeeded
            && stderr.contains("line 4: expected 2 cells")
            && stderr.ends_with("2 records sent, 1 failed\n"),
        "{stderr}"
    );
    for (topic, flags, input, message) in [
        ("key", "--key-column|c", "a,b\n1,2\n", "the columns are a, b"),
        ("tie", "", "a;b,c\n1;2,5\n", "--separator"),
        ("titles", "", "Report\nMade today\nname;city\nann;Bonn\nbob;Ulm\n", "--skip-lines"),
        ("workbook", "", "PK\x03\x04", "save the sheet as CSV"),
    ] {
        let (records, stderr, succeeded) = broker.load(topic, &format!("--format|csv|{flags}"), input);
        assert!(!succeeded && records.is_empty() && stderr.contains(message), "{stderr}");
    }
    assert!(broker.run_err("produce|t|--separator|;").contains("need --format csv"));
}

#[test]
fn a_schema_gives_the_types_of_csv_columns() {
    let broker = Broker::start();
    let schema = r#"{"type":"record","name":"Sale","fields":[{"name":"zip_code","type":"string"},{"name":"count","type":["null","long"]},
        {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":3}},
        {"name":"day","type":{"type":"int","logicalType":"date"}}]}"#;
    broker.run_ok("schema|register|sales-value|-|-t|avro", schema);
    broker.run_ok("schema|register|sales-key|-|-t|avro", r#""long""#);
    let rows =
        b"id;Zip Code;count;price;day\n7;80331;9007199254740993;1,250;01.02.2026\n8;01067;;2;31.12.2026\n";
    let line = "produce|sales|--format|csv|--key-column|id|--encode|both|--dates|dmy";
    let (_, stderr, succeeded) = broker.run(line, &rows[..rows.len() - 22]);
    assert!(!succeeded && stderr.contains("line 2: column price: 1,250 "), "{stderr}");
    let (_, stderr, succeeded) =
        broker.run(line, b"id\tzip_code\tcount\tprice\tday\n7\t1\t4.000\t2\t01.02.2026\n");
    assert!(!succeeded && stderr.contains("line 2: column count: 4.000 "), "{stderr}");
    broker.run_ok(&format!("{line}|--decimal|,"), rows);
    assert_eq!(
        broker.run_ok("consume|--decode|both|sales|-e|-K|=", ""),
        r#"7={"zip_code":"80331","count":9007199254740993,"price":1.250,"day":"2026-02-01"}
8={"zip_code":"01067","count":null,"price":2.000,"day":"2026-12-31"}
"#
    );
}

#[test]
fn json_arrays_become_records() {
    let broker = Broker::start();
    let pretty = "[\n  {\n    \"at\": {\"id\": \"a b\"},\n    \"n\": 1.10\n  },\n  {\"at\": {\"id\": 12345678901234567890}}\n]\n";
    let (records, stderr, succeeded) =
        broker.load("pretty", "--format|json|--key-column|at.id", utf16(pretty));
    assert!(succeeded, "{stderr}");
    assert_eq!(
        records,
        "a b={\"at\":{\"id\":\"a b\"},\"n\":1.10}\n12345678901234567890={\"at\":{\"id\":12345678901234567890}}\n"
    );
    assert_eq!(broker.load("items", "--format|json", r#"[1, "a,]", [2, 3]]"#).0, "=1\n=a,]\n=[2,3]\n");
    assert_eq!(broker.load("records", "--json", r#"[{"key":"k","value":"v"}]"#).0, "k=v\n");
    assert!(broker.load("comma", "--format|json", "[1,]").1.contains("remove the comma"));

    let (records, stderr, succeeded) =
        broker.load("torn", "--format|json", "[{\"a\":1},\n{\n\"a\":x},\n{\"a\":3},\n{\"a\"");
    assert!(!succeeded && records == "={\"a\":1}\n={\"a\":3}\n", "{records}");
    for part in
        ["line 3: not JSON", "line 5: not JSON: this object is not closed", "2 records sent, 2 failed"]
    {
        assert!(stderr.contains(part), "{stderr}");
    }
}

#[test]
fn records_keep_their_boundaries() {
    let broker = Broker::start();
    for (topic, flags, input, expected) in [
        ("arrays", "--format|jsonl", "[1,2]\n[3,4]\n", "=[1,2]\n=[3,4]\n"),
        ("mixed", "--format|json", "{}\n{\n \"a\": [\n  1\n ]\n}\n", "={}\n={\"a\":[1]}\n"),
        ("logged", "--json", "[INFO] start\n{\"value\":\"a\"}\n", "=a\n"),
        ("tabs", "--format|tsv", "last, first\nDoe, J\n", "={\"last, first\":\"Doe, J\"}\n"),
        ("joined", "--format|csv|--columns|a|--key-column|a", "1\n\u{feff}2\n", "1={\"a\":1}\n2={\"a\":2}\n"),
    ] {
        let (records, stderr, _) = broker.load(topic, flags, input);
        assert_eq!(records, expected, "{topic}: {stderr}");
    }
}

#[test]
fn doubtful_input_is_reported() {
    let broker = Broker::start();
    for (topic, flags, input, message) in [
        ("dates", "--format|csv|--dates|mdy", "a,b\n1,31/12/2026\n", "31/12/2026 does not fit --dates"),
        ("nan", "--format|csv", "a,b\n1,2.5\n2,NaN\n", "NaN is not a number"),
        ("spaces", "--format|csv", "a;b\n1;1 200\n2;3\n", "ambiguous numbers such as 1 200"),
        ("cr", "", "a\rb\rc\r", "CR alone"),
        ("crlf", "", "a\nb\r\n", "some lines end with CR LF"),
    ] {
        let (_, stderr, succeeded) = broker.load(topic, flags, input);
        assert!(succeeded && stderr.contains(message), "{topic}: {stderr}");
    }
}

#[test]
fn a_row_that_may_not_be_data_needs_a_decision() {
    let broker = Broker::start();
    for (topic, input, rows) in [
        ("header", "a,b\nx,y\na,b\nv,w\n", 3),
        ("totals", "a,b\nsum,1\nx,2\nTotal,3\n\n", 3),
        ("sum", "a,b\nx,1\ny,2\n,3\n", 3),
    ] {
        let (records, stderr, succeeded) = broker.load(topic, "--format|csv", input);
        assert!(!succeeded && records.is_empty() && stderr.contains("--doubtful-rows"), "{topic}: {stderr}");
        for (action, expected) in [("skip", rows - 1), ("keep", rows)] {
            let flags = format!("--format|csv|--doubtful-rows|{action}");
            let (records, stderr, succeeded) = broker.load(&format!("{topic}-{action}"), &flags, input);
            assert_eq!((succeeded, records.lines().count()), (true, expected), "{topic}: {stderr}");
        }
    }
}

#[test]
fn a_footer_or_a_first_row_like_the_others_needs_a_decision() {
    let broker = Broker::start();
    for (topic, input, flag) in [
        ("footer", "a,b\nx,1\ny,2\nTotal,3\nExported today,\n", "--doubtful-rows"),
        ("codes", "A-100,red\nA-101,blue\nA-102,red\n", "--first-row"),
        ("addresses", "ann@example.com\nbob@example.com\n", "--first-row"),
    ] {
        let (records, stderr, succeeded) = broker.load(topic, "--format|csv", input);
        assert!(!succeeded && records.is_empty() && stderr.contains(flag), "{topic}: {stderr}");
    }
}

#[test]
fn rows_of_an_open_pipe_are_sent() {
    let broker = Broker::start();
    broker.run_ok("topic|create|t", "");
    let mut producer = klamm();
    producer.args(["produce", "t", "--format", "csv", "-q", "-b", &broker.address]).stdin(Stdio::piped());
    let mut producer = producer.spawn().unwrap();
    producer.stdin.as_mut().unwrap().write_all(b"a,b\n1,x\n2,").unwrap();
    assert_eq!(broker.run_ok("consume|t|-c|1", ""), "{\"a\":1,\"b\":\"x\"}\n");
    producer.stdin.take().unwrap().write_all(b"y\n").unwrap();
    assert!(producer.wait().unwrap().success());
    assert_eq!(broker.run_ok("consume|t|-o|1|-e", ""), "{\"a\":2,\"b\":\"y\"}\n");
}
