//! Tests of JAAS parsing, and of the users that JAAS text defines.

use super::*;

fn format_users(users: Result<Users, BadJaas>) -> String {
    let user = |(user, password)| format!("{user}={password}");
    users
        .map_or_else(|error| error.to_string(), |all| all.into_iter().map(user).collect::<Vec<_>>().join("|"))
}

fn users_in_file(text: &str) -> String {
    format_users(sections(text).and_then(|sections| plain_users(&sections["KafkaServer"], true)))
}

#[test]
fn options_are_read_as_java_reads_them() {
    for (options, users) in [
        (r#"username="own" password="x" user_a="1" user_b = 'it "is"'"#, r#"a=1|b=it "is""#),
        (r#"user_a="\"\\\t\101\477\d\u0041;// /*""#, "a=\"\\\tA'7du0041;// /*"),
        (
            r#"user_a=bare-word_1.2 "user_b@example.com"="2" user_ü="ü""#,
            "a=bare-word_1.2|b@example.com=2|ü=ü",
        ),
        ("user_a=\"1\" // user_b=\"2\"\r /* user_c=\"3\" * \n **/ user_d=x/y\n", "a=1|d=x"),
        (r#"user_a="1" user_a="2" user_b="" user_="3""#, "a=2"),
    ] {
        let text = format!("{PLAIN_LOGIN_MODULE} REQUIRED {options};");
        assert_eq!(format_users(entry(&text).and_then(|entry| plain_users(&[entry], false))), users);
        assert_eq!(users_in_file(&format!("KafkaServer{{{text}}};")), users);
    }
}

#[test]
fn first_entry_with_a_user_wins() {
    let text = format!(
        r#"Client {{ com.example.Other required; }};
        "KafkaServer" {{
            {SCRAM_LOGIN_MODULE} required username="own" password="x" user_s="0";
            {PLAIN_LOGIN_MODULE} required user_a="1";
            {PLAIN_LOGIN_MODULE} optional user_a="2" user_b="3";
            {OAUTHBEARER_LOGIN_MODULE} required unsecuredLoginStringClaim_sub="own";
        }};"#
    );
    assert_eq!(users_in_file(&text), "a=1|b=3");
}

#[test]
fn errors_name_the_line_and_no_token() {
    for (rest, line, expected) in [
        ("password=\"x\";\nuser_a=\"hunter2\"; };", 3, "only after the last option"),
        ("user_a=\"hunter2\n; };", 2, "closing quote"),
        ("user_a=\"x\"hunter2\"\"; };", 2, "= after"),
        ("user_a=\"hunter2\"\n};", 3, "; after the last"),
        ("user_a=\"hunter2\"; }\n", 2, "; after }"),
        ("\n# hunter2\n; };", 3, "an option"),
        ("; };\nKafkaServer { };", 3, "each section once"),
        ("user_a=\"${hunter2}\"; };", 2, "not expanded"),
        (";\nhunter2.Krb5LoginModule required; };", 3, "PlainLoginModule"),
        (
            &format!(";\n{OAUTHBEARER_LOGIN_MODULE} required unsecuredValidatorRequiredScope=hunter2; }};"),
            3,
            "validate",
        ),
    ] {
        let error = users_in_file(&format!("KafkaServer {{\n{PLAIN_LOGIN_MODULE} required {rest}"));
        assert!(error.contains(expected) && error.contains(&format!("line {line} ")), "{rest}: {error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
    assert!(entry(&format!("{PLAIN_LOGIN_MODULE} required; {SCRAM_LOGIN_MODULE} required;")).is_err());
}
