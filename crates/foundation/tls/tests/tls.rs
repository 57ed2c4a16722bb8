//! Both ends of TLS, over the loopback interface.

use std::{io, sync::Arc};

use klamm_env::{Connection, Env, Listener};
use klamm_tls::{Acceptor, BadPem, Clients, Connector, Identity, Trust};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority() -> Authority {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// A certificate and its key.
fn certificate(by: &Authority, name: &str) -> (String, String) {
    let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "Some, Inc");
    params.distinguished_name.push(DnType::CommonName, name);
    let key = KeyPair::generate().unwrap();
    (params.signed_by(&key, by).unwrap().pem(), key.serialize_pem())
}

fn identity((certificates, key): &(String, String)) -> Identity<'_> {
    Identity { certificates: certificates.as_bytes(), key: key.as_bytes() }
}

async fn listen(acceptor: &Arc<Acceptor>) -> (Box<dyn Listener>, String) {
    let listener = Env::os().net.listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_address().unwrap().to_string();
    (Arc::clone(acceptor).secure(listener), address)
}

/// Sends a word there and back. What the broker knows of the client's name.
async fn talk(acceptor: &Arc<Acceptor>, connector: &Connector) -> io::Result<Option<String>> {
    let (listener, address) = listen(acceptor).await;
    let served = async {
        let mut stream = listener.accept().await?;
        let mut word = [0; 4];
        stream.read_exact(&mut word).await?;
        stream.write_all(&word).await?;
        stream.flush().await?;
        Ok(stream.peer_name())
    };
    let asked = async {
        let stream = Env::os().net.connect(&address).await?;
        let mut stream: Box<dyn Connection> = connector.secure(stream, "localhost").await?;
        stream.write_all(b"word").await?;
        stream.flush().await?;
        let mut word = [0; 4];
        stream.read_exact(&mut word).await?;
        assert_eq!(&word, b"word");
        io::Result::Ok(())
    };
    let (name, done): (io::Result<_>, _) = tokio::join!(served, asked);
    done?;
    name
}

#[tokio::test]
async fn both_ends_know_each_other() {
    let ca = authority();
    let (broker, client) = (certificate(&ca, "localhost"), certificate(&ca, "alice"));
    let roots = ca.pem();
    let believes = Trust::Only(roots.as_bytes());
    let anyone = Arc::new(Acceptor::new(identity(&broker), Clients::Anyone).unwrap());
    let stranger = Connector::new(believes, None).unwrap();
    let alice = Connector::new(believes, Some(identity(&client))).unwrap();
    assert_eq!(talk(&anyone, &stranger).await.unwrap(), None);

    let known = Arc::new(Acceptor::new(identity(&broker), Clients::MustHave(roots.as_bytes())).unwrap());
    assert_eq!(talk(&known, &alice).await.unwrap().as_deref(), Some("CN=alice,O=Some\\, Inc"));
    assert!(talk(&known, &stranger).await.is_err());
    let some = Arc::new(Acceptor::new(identity(&broker), Clients::MayHave(roots.as_bytes())).unwrap());
    assert_eq!(talk(&some, &stranger).await.unwrap(), None);

    // A client that believes others; a broker with another name; another certificate from now on.
    let other = authority();
    let other_pem = other.pem();
    assert!(talk(&anyone, &Connector::new(Trust::Only(other_pem.as_bytes()), None).unwrap()).await.is_err());
    let next = certificate(&other, "localhost");
    anyone.replace(identity(&next), Clients::Anyone).unwrap();
    assert!(talk(&anyone, &stranger).await.is_err());
    let bad = Identity { certificates: next.0.as_bytes(), key: broker.1.as_bytes() };
    assert!(matches!(anyone.replace(bad, Clients::Anyone), Err(BadPem::Unfit(_))));
    assert!(talk(&anyone, &Connector::new(Trust::Only(other_pem.as_bytes()), None).unwrap()).await.is_ok());
}

#[test]
fn text_without_certificates_is_refused() {
    let good = certificate(&authority(), "localhost");
    let new = |certificates: &str, key: &str| {
        let identity = Identity { certificates: certificates.as_bytes(), key: key.as_bytes() };
        Acceptor::new(identity, Clients::Anyone).err().unwrap()
    };
    assert_eq!(new("", &good.1), BadPem::NoCertificate);
    assert_eq!(new(&good.0, "x"), BadPem::NoKey);
}
