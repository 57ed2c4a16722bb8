//! Tests of the acceptor and the connector together, over the loopback interface.

use std::{io, sync::Arc};

use klamm_env::{Connection, Env, Listener};
use klamm_tls::{Acceptor, BadPem, ClientAuth, Connector, Identity, Trust};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority() -> Authority {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Issues a certificate for `name`, and returns it with its key, both in PEM.
fn certificate(issuer: &Authority, name: &str) -> (String, String) {
    let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "Some, Inc");
    params.distinguished_name.push(DnType::CommonName, name);
    let key = KeyPair::generate().unwrap();
    (params.signed_by(&key, issuer).unwrap().pem(), key.serialize_pem())
}

fn identity((certificates, key): &(String, String)) -> Identity<'_> {
    Identity { certificates: certificates.as_bytes(), key: key.as_bytes() }
}

async fn listen(acceptor: &Arc<Acceptor>) -> (Box<dyn Listener>, String) {
    let listener = Env::os().net.listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_address().unwrap().to_string();
    (Arc::clone(acceptor).secure(listener), address)
}

/// Echoes four bytes over a TLS connection, and returns the client's certificate subject as the broker sees it.
async fn echo(acceptor: &Arc<Acceptor>, connector: &Connector) -> io::Result<Option<String>> {
    let (listener, address) = listen(acceptor).await;
    let server = async {
        let mut stream = listener.accept().await?;
        let mut word = [0; 4];
        stream.read_exact(&mut word).await?;
        stream.write_all(&word).await?;
        stream.flush().await?;
        Ok(stream.peer_name())
    };
    let client = async {
        let stream = Env::os().net.connect(&address).await?;
        let mut stream: Box<dyn Connection> = connector.secure(stream, "localhost").await?;
        stream.write_all(b"word").await?;
        stream.flush().await?;
        let mut word = [0; 4];
        stream.read_exact(&mut word).await?;
        assert_eq!(&word, b"word");
        io::Result::Ok(())
    };
    let (name, done): (io::Result<_>, _) = tokio::join!(server, client);
    done?;
    name
}

#[tokio::test]
async fn verifies_both_peers_and_replaces_certificates() {
    let ca = authority();
    let (broker, client) = (certificate(&ca, "localhost"), certificate(&ca, "alice"));
    let roots = ca.pem();
    let trust = Trust::Only(roots.as_bytes());
    let no_client_auth = Arc::new(Acceptor::new(identity(&broker), ClientAuth::Disabled).unwrap());
    let anonymous = Connector::new(trust, None).unwrap();
    let alice = Connector::new(trust, Some(identity(&client))).unwrap();
    assert_eq!(echo(&no_client_auth, &anonymous).await.unwrap(), None);

    let required_auth =
        Arc::new(Acceptor::new(identity(&broker), ClientAuth::Required(roots.as_bytes())).unwrap());
    assert_eq!(echo(&required_auth, &alice).await.unwrap().as_deref(), Some("CN=alice,O=Some\\, Inc"));
    assert!(echo(&required_auth, &anonymous).await.is_err());
    let optional_auth =
        Arc::new(Acceptor::new(identity(&broker), ClientAuth::Optional(roots.as_bytes())).unwrap());
    assert_eq!(echo(&optional_auth, &anonymous).await.unwrap(), None);

    // A client that trusts another CA is rejected, until the broker's certificate is replaced with one from that CA.
    let other = authority();
    let other_pem = other.pem();
    assert!(
        echo(&no_client_auth, &Connector::new(Trust::Only(other_pem.as_bytes()), None).unwrap())
            .await
            .is_err()
    );
    let next = certificate(&other, "localhost");
    no_client_auth.replace(identity(&next), ClientAuth::Disabled).unwrap();
    assert!(echo(&no_client_auth, &anonymous).await.is_err());
    let bad = Identity { certificates: next.0.as_bytes(), key: broker.1.as_bytes() };
    assert!(matches!(no_client_auth.replace(bad, ClientAuth::Disabled), Err(BadPem::Unfit(_))));
    assert!(
        echo(&no_client_auth, &Connector::new(Trust::Only(other_pem.as_bytes()), None).unwrap())
            .await
            .is_ok()
    );
}

#[test]
fn text_without_certificates_is_refused() {
    let good = certificate(&authority(), "localhost");
    let new = |certificates: &str, key: &str| {
        let identity = Identity { certificates: certificates.as_bytes(), key: key.as_bytes() };
        Acceptor::new(identity, ClientAuth::Disabled).err().unwrap()
    };
    assert_eq!(new("", &good.1), BadPem::NoCertificate);
    assert_eq!(new(&good.0, "x"), BadPem::NoKey);
}
