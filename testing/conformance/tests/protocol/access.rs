//! Logins, users, access control lists and the change of quotas, where nobody logs in. [`exercise`] has the rows of these APIs for
//! `versions`; `clients::security` and `oracle::access` try them where clients do.

use klamm_conformance::{Raw, unique};
use klamm_protocol::alter_client_quotas::{OpData, RequestEntityData, RequestEntryData};
use klamm_protocol::alter_user_scram_credentials::{ScramCredentialDeletion, ScramCredentialUpsertion};
use klamm_protocol::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, ApiKey, CreateAclsRequest,
    CreateDelegationTokenRequest, DeleteAclsRequest, DescribeAclsRequest, DescribeClientQuotasRequest,
    DescribeDelegationTokenRequest, DescribeUserScramCredentialsRequest, ErrorCode,
    ExpireDelegationTokenRequest, GetTelemetrySubscriptionsRequest, PushTelemetryRequest,
    RenewDelegationTokenRequest, SaslAuthenticateRequest, SaslHandshakeRequest, UpdateFeaturesRequest, Uuid,
    create_acls::AclCreation, delete_acls::DeleteAclsFilter, update_features::FeatureUpdateKey,
};

const SCRAM_SHA_256: i8 = 1;
/// Matches everything.
const ANY: i8 = 1;

/// Sends a request that every version supports, and checks the response. Returns false for an API that has no row here.
pub(crate) fn exercise(raw: &mut Raw, api: ApiKey, version: i16, what: &str) -> bool {
    match api {
        ApiKey::SaslHandshake => {
            let response = raw.call(version, &SaslHandshakeRequest { mechanism: "PLAIN".into() });
            assert_eq!(response.error_code, ErrorCode::ILLEGAL_SASL_STATE, "{what}");
        }
        ApiKey::SaslAuthenticate => {
            let response =
                raw.call(version, &SaslAuthenticateRequest { auth_bytes: (&b"\0a\0b"[..]).into() });
            assert_eq!(response.error_code, ErrorCode::ILLEGAL_SASL_STATE, "{what}");
        }
        ApiKey::CreateDelegationToken => {
            let response = raw.call(version, &CreateDelegationTokenRequest::default());
            assert_eq!(response.error_code, ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, "{what}");
        }
        ApiKey::RenewDelegationToken => {
            let response = raw.call(version, &RenewDelegationTokenRequest::default());
            assert_eq!(response.error_code, ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, "{what}");
        }
        ApiKey::ExpireDelegationToken => {
            let response = raw.call(version, &ExpireDelegationTokenRequest::default());
            assert_eq!(response.error_code, ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, "{what}");
        }
        ApiKey::DescribeDelegationToken => {
            let response = raw.call(version, &DescribeDelegationTokenRequest::default());
            assert_eq!(response.error_code, ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, "{what}");
        }
        ApiKey::GetTelemetrySubscriptions => {
            let response = raw.call(version, &GetTelemetrySubscriptionsRequest::default());
            assert!(response.client_instance_id != Uuid::ZERO && response.push_interval_ms > 0, "{what}");
        }
        ApiKey::PushTelemetry => {
            let response = raw.call(version, &PushTelemetryRequest::default());
            assert_eq!(response.error_code, ErrorCode::INVALID_REQUEST, "{what}");
        }
        ApiKey::UpdateFeatures => {
            let same = FeatureUpdateKey {
                feature: "transaction.version".into(),
                max_version_level: 2,
                upgrade_type: 1,
                ..Default::default()
            };
            let response = raw
                .call(version, &UpdateFeaturesRequest { feature_updates: vec![same], ..Default::default() });
            assert_eq!(
                (response.error_code, response.results.len()),
                (ErrorCode::NONE, usize::from(version < 2)),
                "{what}"
            );
        }
        ApiKey::DescribeAcls => {
            let any = DescribeAclsRequest {
                resource_type_filter: ANY,
                pattern_type_filter: ANY,
                operation: ANY,
                permission_type: ANY,
                ..Default::default()
            };
            assert_eq!(raw.call(version, &any).error_code, ErrorCode::SECURITY_DISABLED, "{what}");
        }
        ApiKey::CreateAcls => {
            let rule = AclCreation {
                resource_type: 2,
                resource_name: "t".into(),
                resource_pattern_type: 3,
                principal: "User:a".into(),
                host: "*".into(),
                operation: 3,
                permission_type: 3,
            };
            let response = raw.call(version, &CreateAclsRequest { creations: vec![rule] });
            assert_eq!(response.results[0].error_code, ErrorCode::SECURITY_DISABLED, "{what}");
        }
        ApiKey::DeleteAcls => {
            let any = DeleteAclsFilter {
                resource_type_filter: ANY,
                pattern_type_filter: ANY,
                operation: ANY,
                permission_type: ANY,
                ..Default::default()
            };
            let response = raw.call(version, &DeleteAclsRequest { filters: vec![any] });
            assert_eq!(response.filter_results[0].error_code, ErrorCode::SECURITY_DISABLED, "{what}");
        }
        ApiKey::AlterClientQuotas => quotas(raw, version, what),
        ApiKey::DescribeUserScramCredentials | ApiKey::AlterUserScramCredentials => users(raw, version, what),
        _ => return false,
    }
    true
}

fn quotas(raw: &mut Raw, version: i16, what: &str) {
    let name = unique("client");
    let mut change = |value, remove| {
        let entity = vec![RequestEntityData {
            entity_type: "client-id".into(),
            entity_name: Some(name.clone().into()),
        }];
        let ops = vec![OpData { key: "producer_byte_rate".into(), value, remove }];
        let entries = vec![RequestEntryData { entity, ops }];
        let response = raw.call(version, &AlterClientQuotasRequest { entries, validate_only: false });
        assert_eq!(response.entries[0].error_code, ErrorCode::NONE, "{what}");
        let reported = raw.call(version, &DescribeClientQuotasRequest::default()).entries.unwrap_or_default();
        reported.iter().map(|entry| entry.values[0].value).collect::<Vec<_>>()
    };
    assert_eq!(change(1000.0, false), [1000.0], "{what}");
    assert_eq!(change(0.0, true), [0.0; 0], "{what}");
}

fn users(raw: &mut Raw, version: i16, what: &str) {
    let name = unique("user");
    let mut change = |request: AlterUserScramCredentialsRequest<'_>| {
        assert_eq!(raw.call(version, &request).results[0].error_code, ErrorCode::NONE, "{what}");
        let response = raw.call(version, &DescribeUserScramCredentialsRequest::default());
        assert_eq!(response.error_code, ErrorCode::NONE, "{what}");
        let infos = response.results.iter().flat_map(|user| &user.credential_infos);
        infos.map(|info| (info.mechanism, info.iterations)).collect::<Vec<_>>()
    };
    let new = ScramCredentialUpsertion {
        name: name.clone().into(),
        mechanism: SCRAM_SHA_256,
        iterations: 4096,
        salt: (&b"salt"[..]).into(),
        salted_password: vec![7; 32].into(),
    };
    let made = change(AlterUserScramCredentialsRequest { upsertions: vec![new], ..Default::default() });
    assert_eq!(made, [(SCRAM_SHA_256, 4096)], "{what}");
    let gone = ScramCredentialDeletion { name: name.into(), mechanism: SCRAM_SHA_256 };
    let left = change(AlterUserScramCredentialsRequest { deletions: vec![gone], ..Default::default() });
    assert_eq!(left, [], "{what}");
}

#[test]
fn deleted_acls_have_no_error_message() {
    let server =
        klamm_conformance::Server::start(&["-c", "authorization=acls", "-c", "super.users=User:ANONYMOUS"]);
    let mut raw = Raw::connect(server.addr());
    let rule = AclCreation {
        resource_type: 2,
        resource_name: "t".into(),
        resource_pattern_type: 3,
        principal: "User:a".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
    };
    raw.call(3, &CreateAclsRequest { creations: vec![rule] });
    let any = DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let result = &raw.call(3, &DeleteAclsRequest { filters: vec![any] }).filter_results[0];
    assert_eq!((&result.error_message, &result.matching_acls[0].error_message), (&None, &None));
}
