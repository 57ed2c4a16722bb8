//! Tests with a mock of S3 that has flaws of real servers. `testing/conformance/s3` tests those servers themselves.

use std::{
    collections::{BTreeMap, HashMap},
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::Arc,
    thread,
};

use klamm_model::{Epoch, Slot};
use klamm_store::{ConnectError, Key, Listing, Name, Request, Written};
use parking_lot::Mutex;
use url::Url;

use super::{SHARD, open};

#[derive(Default)]
struct MockS3 {
    /// True if a put's condition is evaluated only when its headers arrive.
    is_racy: bool,
    /// The `Server` header.
    server: &'static str,
    objects: Mutex<BTreeMap<String, Vec<u8>>>,
}

impl MockS3 {
    /// Serves until the process ends, and returns the store's URL.
    fn start(self) -> String {
        let (mock, listener) = (Arc::new(self), TcpListener::bind("127.0.0.1:0").unwrap());
        let url = format!("s3://klamm?endpoint=http://{}", listener.local_addr().unwrap());
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let _ = Arc::clone(&mock).serve(BufReader::new(client));
            }
        });
        url
    }

    /// Requests that arrive with their body are served one at a time, so a plain race of small puts has one winner.
    fn serve(self: Arc<Self>, mut client: BufReader<TcpStream>) -> io::Result<()> {
        let head: Vec<_> =
            (&mut client).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let target =
            head.first().and_then(|line| line.split(' ').nth(1)).ok_or(io::ErrorKind::UnexpectedEof)?;
        let url = Url::parse(&format!("http://127.0.0.1{target}")).unwrap();
        let key = url.path().trim_start_matches("/klamm/").to_owned();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        let is_complete = client.buffer().len() == body.len();
        let was_free = !self.objects.lock().contains_key(&key);
        let respond = move || {
            client.read_exact(&mut body)?;
            let (status, body) = match head[0].split(' ').next() {
                Some("PUT") => (self.create(key, body, was_free), Vec::new()),
                Some("GET") if url.query().is_some() => (200, self.list(&url).into_bytes()),
                Some("GET") => (200, self.objects.lock()[&key].clone()),
                _ => (200, b"<DeleteResult><Deleted><Key>any</Key></Deleted></DeleteResult>".to_vec()),
            };
            let head = format!(
                "HTTP/1.1 {status} Mock\r\nConnection: close\r\nServer: {}\r\nETag: \"1\"\r\nContent-Length: {}\r\n\r\n",
                self.server,
                body.len()
            );
            client.get_mut().write_all(&[head.into_bytes(), body].concat())
        };
        if is_complete {
            return respond();
        }
        thread::spawn(respond);
        Ok(())
    }

    fn create(&self, key: String, body: Vec<u8>, was_free: bool) -> u16 {
        let mut objects = self.objects.lock();
        if objects.contains_key(&key) && !(self.is_racy && was_free) {
            return 412;
        }
        objects.insert(key, body);
        200
    }

    /// As in SeaweedFS, a listing that starts after the name of a folder omits that folder's objects.
    fn list(&self, url: &Url) -> String {
        let mut query: HashMap<String, String> = url.query_pairs().into_owned().collect();
        let [prefix, after] = ["prefix", "start-after"].map(|name| query.remove(name).unwrap_or_default());
        let objects = self.objects.lock();
        let contents: Vec<_> = objects
            .keys()
            .filter(|key| key.starts_with(&prefix) && **key > after && !key.starts_with(&format!("{after}/")))
            .map(|key| {
                format!("<Contents><Key>{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>")
            })
            .collect();
        format!("<ListBucketResult>{}</ListBucketResult>", contents.concat())
    }
}

async fn assert_refused(url: &str, reason: &str) {
    let checked = open(url).unwrap().check().await;
    assert!(matches!(&checked, Err(ConnectError::Refused(line)) if line.contains(reason)), "{checked:?}");
}

#[tokio::test]
async fn racy_conditional_puts_are_refused_at_every_start() {
    let url = MockS3 { is_racy: true, ..MockS3::default() }.start();
    for _ in 0..20 {
        assert_refused(&url, "several concurrent puts").await;
    }
}

#[tokio::test]
async fn racy_versions_are_refused_even_if_the_race_has_one_winner() {
    for server in ["SeaweedFS 30GB 4.09", "SeaweedFS 8000GB 3.97", "SeaweedFS 30GB 4.16 d4d2e511e"] {
        assert_refused(&MockS3 { server, ..MockS3::default() }.start(), "SeaweedFS before 4.18").await;
    }
}

#[tokio::test]
async fn atomic_conditional_puts_pass_with_six_puts() {
    for server in ["", "SeaweedFS 30GB 4.18", "SeaweedFS 30GB 4.100", "SeaweedFS 30GB 5.00", "Other 1.0"] {
        let store = open(&MockS3 { server, ..MockS3::default() }.start()).unwrap();
        store.check().await.unwrap();
        assert_eq!(store.usage().unwrap().count(Request::Put).requests, 6);
    }
}

#[tokio::test]
async fn listing_from_slot_zero_includes_its_epoch() {
    let driver = open(&MockS3::default().start()).unwrap().driver(SHARD);
    let key = Key { epoch: Epoch(0), slot: Slot(0) };
    driver.put(Name::Entry(key), vec!["entry".into()], Written::ignore()).await.unwrap();
    assert_eq!(driver.list(Listing::EntriesFrom(key)).await.unwrap(), [Name::Entry(key)]);
}
