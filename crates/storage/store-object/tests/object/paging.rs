//! Tests that a listing is followed through pages without objects.
#![allow(clippy::disallowed_methods, reason = "it runs a server in a thread")]

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    thread,
    time::Duration,
};

use klamm_store::Listing;
use klamm_store_object::{BASE_CALL_TIMEOUT, open};
use klamm_testing::servers::environment;

use super::SHARD;

const PAGES: u32 = 12;

/// Responds to each request with an empty page, whose token counts the pages.
fn serve_pages(listener: &TcpListener) {
    for mut connection in listener.incoming().map_while(Result::ok) {
        let lines = BufReader::new(&connection).lines().map_while(Result::ok);
        let head = String::from_iter(lines.take_while(|line| !line.is_empty()));
        let page =
            (1..=PAGES).find(|page| head.contains(&format!("continuation-token=page{page}x"))).unwrap_or(0);
        let next = format!(
            "<IsTruncated>true</IsTruncated><NextContinuationToken>page{}x</NextContinuationToken>",
            page + 1
        );
        let body = format!("<ListBucketResult>{}</ListBucketResult>", if page < PAGES { &next } else { "" });
        thread::sleep(BASE_CALL_TIMEOUT / (PAGES - 2));
        let _ = write!(
            connection,
            "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
    }
}

#[tokio::test]
async fn empty_pages_may_outlast_the_deadline_of_a_call() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let store =
        open(&format!("s3://klamm?endpoint=http://{}", listener.local_addr().unwrap()), &environment())
            .unwrap();
    thread::spawn(move || serve_pages(&listener));
    let listed =
        tokio::time::timeout(Duration::from_secs(45), store.driver(SHARD).list(Listing::Heads)).await;
    assert_eq!(listed.unwrap().unwrap(), []);
}
