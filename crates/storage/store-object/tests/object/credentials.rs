//! Credentials, profiles and proxies from the environment. Every endpoint that a client could fall back on is a mock on 127.0.0.1.

use std::{
    collections::BTreeMap,
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};

use klamm_store::{Backend, ConnectError};
use klamm_store_object::{open, reads_variable};
use klamm_testing::{
    TempDir,
    http_mock::{HttpMock, Reply, Request},
    servers::{PASSWORD, Server},
};
use parking_lot::Mutex;

use super::started;

const FAR_FUTURE: &str = "2100-01-01T00:00:00Z";

const CONFIG: &str = r#"
# A comment.
[default]
region = eu-west-3
[profile  keys] ; another one
region = ap-south-1 # Mumbai
aws_access_key_id = OVERRIDDEN
s3 =
  region = nested
[profile role]
role_arn = arn:aws:iam::1:role/a
source_profile = keys
external_id = x y
[profile web]
role_arn = arn:aws:iam::1:role/a
web_identity_token_file = $HOME/keys of process
[profile process]
credential_process = cat "$HOME/keys of process"
[profile "indented one"]
output = json
  aws_access_key_id = INDENTED
  aws_secret_access_key = S3CRET
sso_session = company
[profile region]
region = eu-north-1
[profile failing]
credential_process = echo S3CRET >&2 && false
[profile sso]
sso_session = company
sso_account_id = 1
sso_role_name = a
[sso-session company]
sso_region = eu-west-1
sso_start_url = https://company.test/start
[profile mfa]
role_arn = arn:aws:iam::1:role/a
source_profile = keys
mfa_serial = 1
[profile orphan]
role_arn = arn:aws:iam::1:role/a
source_profile = absent
[profile hollow]
role_arn = arn:aws:iam::1:role/a
source_profile = region
[profile machine]
role_arn = arn:aws:iam::1:role/a
credential_source = Ec2InstanceMetadata
[profile cycle]
role_arn = arn:aws:iam::1:role/a
source_profile = cycle
[profile half]
aws_secret_access_key = S3CRET
"#;
const CREDENTIALS: &str = "[default]\r\naws_access_key_id=DEFAULT\r\naws_secret_access_key=S3CRET\r\n\
                           [keys]\nAWS_ACCESS_KEY_ID = KEYS\naws_secret_access_key = S3CRET\n";

fn keys_json(id: &str, expiration: &str) -> String {
    format!(
        r#"{{"Version":1,"AccessKeyId":"{id}","SecretAccessKey":"{PASSWORD}","Token":"","Expiration":"{expiration}"}}"#
    )
}

fn keys_xml(id: &str, action: &str) -> String {
    format!(
        "<{action}Response><{action}Result><Credentials><AccessKeyId>{id}</AccessKeyId><SecretAccessKey>S3CRET</SecretAccessKey>\
         <SessionToken>t</SessionToken><Expiration>{FAR_FUTURE}</Expiration></Credentials></{action}Result></{action}Response>"
    )
}

/// Responds to a request as EC2's metadata service would.
fn metadata(request: &Request, id: &str, expiration: &str) -> Reply {
    Reply::Status(
        200,
        if request.target.ends_with("/role") { keys_json(id, expiration) } else { "role".to_owned() },
    )
}

/// A mock of all credential sources, and of a bucket that accepts every put.
struct MockCloud {
    mock: HttpMock,
    /// The header `Authorization` of the last put.
    authorization: Arc<Mutex<String>>,
}

impl MockCloud {
    fn new() -> Self {
        let authorization = Arc::<Mutex<String>>::default();
        let last = Arc::clone(&authorization);
        let mock = HttpMock::new(move |request| {
            let (login, form) = (request.header("authorization"), String::from_utf8_lossy(&request.body));
            let body = match request.target.split(['/', '?']).nth(1).unwrap_or_default() {
                "latest" => return metadata(request, "INSTANCE", FAR_FUTURE),
                "container" if login == "pass" => keys_json("CONTAINER", FAR_FUTURE),
                "sts" if form.contains("WebIdentityToken=") => {
                    keys_xml("WEB", "AssumeRoleWithWebIdentity")
                }
                "sts" if login.contains("=KEYS/") && form.contains("ExternalId=x%20y") => {
                    keys_xml("ROLE", "AssumeRole")
                }
                "sts" if login.contains("=INSTANCE/") => keys_xml("MACHINE", "AssumeRole"),
                "sso" if request.header("x-amz-sso_bearer_token") == "logged-in" =>                     r#"{"roleCredentials":{"accessKeyId":"SSO","secretAccessKey":"S3CRET","sessionToken":"t","expiration":4102444800000}}"#.to_owned(),
                "identity" => r#"{"access_token":"managed","expires_on":"4102444800"}"#.to_owned(),
                "klamm" => {
                    *last.lock() = login.to_owned();
                    String::new()
                }
                _ => return Reply::error(403, "AccessDenied"),
            };
            Reply::Status(200, body)
        });
        Self { mock, authorization }
    }

    /// Opens a store whose endpoints all point to the mock. `$MOCK` in a variable's value stands for the mock's URL.
    fn open(&self, url: &str, variables: &[(&str, &str)]) -> Result<Arc<dyn Backend>, ConnectError> {
        let endpoints = [
            ("AWS_ENDPOINT_URL", "$MOCK"),
            ("AWS_ENDPOINT_URL_STS", "$MOCK/sts"),
            ("AWS_ENDPOINT_URL_SSO", "$MOCK/sso"),
            ("AWS_ENDPOINT_URL_SSO_OIDC", "$MOCK/oidc"),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "$MOCK/"),
            ("AZURE_STORAGE_ENDPOINT", "$MOCK"),
            ("IDENTITY_ENDPOINT", "$MOCK/identity"),
            ("STORAGE_EMULATOR_HOST", "$MOCK"),
        ];
        let mut options = BTreeMap::new();
        for &(name, value) in endpoints.iter().chain(variables) {
            assert!(reads_variable(name), "a broker would not pass on {name}");
            options.insert(name.to_owned(), value.replace("$MOCK", &self.mock.url()));
        }
        open(url, &options)
    }

    /// Opens a store and makes a put. Returns the put's `Authorization` header, or the error message.
    async fn login(&self, url: &str, variables: &[(&str, &str)]) -> Result<String, String> {
        let store = self.open(url, variables).map_err(|error| error.to_string())?;
        store.blobs().put("a", Vec::new()).await.map_err(|error| error.to_string())?;
        Ok(self.authorization.lock().clone())
    }
}

/// Creates a home directory with AWS profiles, and returns it with its path.
fn home(config: &str) -> (TempDir, String) {
    let home = TempDir::new();
    let path = home.path().display().to_string();
    fs::create_dir_all(home.file(".aws")).unwrap();
    fs::write(home.file(".aws/config"), config.replace("$HOME", &path)).unwrap();
    fs::write(home.file(".aws/credentials"), CREDENTIALS).unwrap();
    fs::write(home.file("keys of process"), keys_json("PROCESS", "2100-01-01T00:00:00+00:00")).unwrap();
    (home, path)
}

#[tokio::test]
async fn profiles_select_keys_and_region() {
    let (cloud, (folder, home)) = (MockCloud::new(), home(CONFIG));
    // `aws sso login` names this file by the SHA-1 of the session's name.
    fs::create_dir_all(folder.file(".aws/sso/cache")).unwrap();
    let token = format!(r#"{{"accessToken":"logged-in","expiresAt":"{FAR_FUTURE}"}}"#);
    fs::write(folder.file(".aws/sso/cache/71b21161ffa1e6516bcc072aaf5ef38cbe85b511.json"), token).unwrap();
    for (profile, key, region) in [
        ("", "DEFAULT", "eu-west-3"),
        ("keys", "KEYS", "ap-south-1"),
        ("role", "ROLE", "us-east-1"),
        ("web", "WEB", "us-east-1"),
        ("process", "PROCESS", "us-east-1"),
        ("region", "INSTANCE", "eu-north-1"),
        ("indented one", "INDENTED", "us-east-1"),
        ("machine", "MACHINE", "us-east-1"),
        ("sso", "SSO", "us-east-1"),
    ] {
        let login =
            cloud.login("s3://klamm", &[("HOME", home.as_str()), ("AWS_PROFILE", profile)]).await.unwrap();
        assert!(login.contains(&format!("={key}/")) && login.contains(region), "{profile}: {login}");
    }
}

#[tokio::test]
async fn rotated_keys_are_used_and_a_broken_file_is_not() {
    let (cloud, (folder, home)) = (MockCloud::new(), home(CONFIG));
    let store = cloud.open("s3://klamm", &[("HOME", home.as_str())]).unwrap();
    let rotated = CREDENTIALS.replace("=DEFAULT", "=ROTATED");
    for (file, key) in
        [(CREDENTIALS, "DEFAULT"), (&rotated, "ROTATED"), ("", "ROTATED"), (CREDENTIALS, "DEFAULT")]
    {
        fs::write(folder.file(".aws/credentials"), file).unwrap();
        // The files are read at most once a second.
        tokio::time::sleep(std::time::Duration::from_millis(1100)).await;
        store.blobs().put("a", Vec::new()).await.unwrap();
        assert!(cloud.authorization.lock().contains(&format!("={key}/")), "{file}");
    }
}

#[tokio::test]
async fn a_changed_profile_may_name_another_source_but_not_a_missing_one() {
    let role = "[default]\nrole_arn = arn:aws:iam::1:role/a\n";
    let (cloud, (folder, home)) = (MockCloud::new(), home(""));
    let store = cloud.open("s3://klamm", &[("HOME", home.as_str())]).unwrap();
    for (source, key) in
        [("source_profile = typo", "DEFAULT"), ("credential_source = Ec2InstanceMetadata", "MACHINE")]
    {
        // PowerShell saves the file as UTF-16.
        let text = format!("\u{feff}{role}{source}");
        fs::write(
            folder.file(".aws/credentials"),
            Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes)),
        )
        .unwrap();
        tokio::time::sleep(std::time::Duration::from_millis(1100)).await;
        store.blobs().put("a", Vec::new()).await.unwrap();
        assert!(cloud.authorization.lock().contains(&format!("={key}/")), "{source}");
    }
}

#[tokio::test]
async fn a_persons_default_profile_yields_to_the_instance_role() {
    for config in ["[default]\nsso_session = company", "[default]\nlogin_session = ann"] {
        let (folder, home) = home(config);
        fs::remove_file(folder.file(".aws/credentials")).unwrap();
        let login = MockCloud::new().login("s3://klamm", &[("HOME", home.as_str())]).await.unwrap();
        assert!(login.contains("=INSTANCE/"), "{config}: {login}");
    }
}

#[tokio::test]
async fn unusable_profiles_are_errors() {
    let cloud = MockCloud::new();
    for (config, profile, cause) in [
        (CONFIG, "absent", "there is no AWS profile absent"),
        (CONFIG, "failing", "credential_process failed"),
        (CONFIG, "sso", "aws sso login"),
        (CONFIG, "mfa", "aws configure export-credentials --profile mfa"),
        (CONFIG, "cycle", "cycle of source_profile"),
        (CONFIG, "orphan", "there is no AWS profile absent"),
        (CONFIG, "hollow", "a source_profile with credentials"),
        (CONFIG, "half", "needs both"),
        ("[profile p]\naws_access_key_id =\naws_secret_access_key =", "p", "no whole source"),
        ("[profile p]\nsource_profile = keys", "p", "no whole source"),
        ("[profile p]\n[p]\naws_access_key_id = a\naws_secret_access_key = S3CRET", "p", "no whole source"),
        ("[profile p]\nsso_role_name = a", "p", "no whole source"),
        ("[profile p]\nsso_session = s", "p", "[sso-session s]"),
        ("[default]\nS3CRET", "default", "config, line 2"),
        ("[default]\nS3CRET", "", "config, line 2"),
    ] {
        let (_folder, home) = home(config);
        let error = cloud
            .login("s3://klamm", &[("HOME", home.as_str()), ("AWS_PROFILE", profile)])
            .await
            .unwrap_err();
        assert!(error.contains(cause) && !error.contains("S3CRET"), "{profile}: {error}");
    }
}

#[tokio::test]
async fn a_missing_file_of_keys_does_not_select_the_instance_role() {
    let (folder, home) = home(CONFIG);
    let file = folder.file("typo").display().to_string();
    let variables =
        [("HOME", home.as_str()), ("AWS_PROFILE", "region"), ("AWS_SHARED_CREDENTIALS_FILE", &file)];
    let error = MockCloud::new().login("s3://klamm", &variables).await.unwrap_err();
    assert!(error.contains(&file), "{error}");
}

#[tokio::test]
async fn a_role_does_not_ask_a_disabled_metadata_service() {
    let (_folder, home) = home(CONFIG);
    for value in ["true", "1", "yes"] {
        let variables =
            [("HOME", home.as_str()), ("AWS_PROFILE", "machine"), ("AWS_EC2_METADATA_DISABLED", value)];
        assert!(MockCloud::new().open("s3://klamm", &variables).is_err(), "{value}");
    }
}

#[tokio::test]
async fn variables_override_the_default_profile() {
    let (cloud, (_folder, home)) = (MockCloud::new(), home(CONFIG));
    for (key, one, other) in [
        ("=GIVEN/", ("AWS_ACCESS_KEY_ID", "GIVEN"), ("AWS_SECRET_ACCESS_KEY", "S3CRET")),
        (
            "=CONTAINER/",
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "$MOCK/container"),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "pass"),
        ),
    ] {
        let login = cloud.login("s3://klamm", &[("HOME", home.as_str()), one, other]).await.unwrap();
        assert!(login.contains(key), "{login}");
    }
}

#[tokio::test]
async fn metadata_service_can_be_disabled() {
    let error =
        MockCloud::new().login("s3://klamm", &[("AWS_EC2_METADATA_DISABLED", "true")]).await.unwrap_err();
    assert!(error.contains("there are no credentials"), "{error}");
}

#[tokio::test]
async fn identity_endpoint_and_emulator_are_used() {
    let cloud = MockCloud::new();
    assert_eq!(cloud.login("az://klamm?account=a", &[]).await.unwrap(), "Bearer managed");
    assert_eq!(cloud.login("gs://klamm", &[]).await.unwrap(), "Bearer emulator");
}

#[tokio::test]
#[ignore = "needs an object store: ./test main"]
async fn check_retries_the_metadata_service() {
    let Some(server) = started(Server::s3) else { return };
    let calls = AtomicUsize::new(0);
    let flaky = HttpMock::new(move |request| match calls.fetch_add(1, Relaxed) {
        0 => Reply::Status(500, String::new()),
        _ => metadata(request, "klamm", FAR_FUTURE),
    });
    let store = |service: &HttpMock| {
        MockCloud::new()
            .open(&server.url(), &[("AWS_EC2_METADATA_SERVICE_ENDPOINT", service.url().as_str())])
            .unwrap()
    };
    store(&flaky).check().await.unwrap();
    let down = HttpMock::new(|_| Reply::Status(503, String::new()));
    assert!(matches!(store(&down).check().await, Err(ConnectError::Unreachable(_))), "a broker waits for it");
}

#[tokio::test]
async fn failed_refresh_keeps_the_last_credentials() {
    let is_down = Arc::new(AtomicBool::new(false));
    let fails = Arc::clone(&is_down);
    let service = HttpMock::new(move |request| match fails.load(Relaxed) {
        true => Reply::Status(500, String::new()),
        // These credentials have already expired, so the next request refreshes them.
        false => metadata(request, "INSTANCE", "2000-01-01T00:00:00Z"),
    });
    let store = MockCloud::new()
        .open("s3://klamm", &[("AWS_EC2_METADATA_SERVICE_ENDPOINT", service.url().as_str())])
        .unwrap();
    store.blobs().put("a", Vec::new()).await.unwrap();
    is_down.store(true, Relaxed);
    store.blobs().put("b", Vec::new()).await.unwrap();
}

/// Opening a store makes no request, so the host named in the Compose file is not contacted.
#[test]
fn compose_environment_is_accepted() {
    let compose = include_str!("../../../../../deploy/compose/three-brokers.yml");
    let variables: Vec<_> = compose
        .lines()
        .filter_map(|line| line.trim().split_once(": "))
        .filter(|(name, _)| name.starts_with("AWS_"))
        .map(|(name, value)| (name, value.trim_matches('"')))
        .collect();
    let cloud = MockCloud::new();
    assert_eq!(cloud.open("s3://klamm/cluster", &variables).err(), None);
    assert!(cloud.open("s3://klamm/cluster?allow_http=false", &variables).is_err());
}

#[tokio::test]
async fn only_https_goes_through_the_proxy() {
    let tunnels = Arc::<Mutex<Vec<String>>>::default();
    let seen = Arc::clone(&tunnels);
    let proxy = HttpMock::new(move |request| {
        seen.lock().push(format!("{} {}", request.target, request.header("proxy-authorization")));
        Reply::Status(407, String::new())
    });
    let url = format!("http://user:S3CRET@127.0.0.1:{}", proxy.port());
    let variables = [("HTTPS_PROXY", url.as_str())];
    MockCloud::new().login("s3://klamm", &variables).await.unwrap();
    assert!(tunnels.lock().is_empty() && !reads_variable("HTTP_PROXY"));
    let store = MockCloud::new().open("s3://klamm?endpoint=https://store.test", &variables).unwrap();
    let error = store.check().await.unwrap_err().to_string();
    assert!(error.contains("proxy authorization required") && !error.contains("S3CRET"), "{error}");
    assert_eq!(tunnels.lock()[0], "store.test:443 Basic dXNlcjpTM0NSRVQ=");
}
