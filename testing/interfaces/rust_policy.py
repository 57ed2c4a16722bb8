"""What a release promises of its Rust items, where the declarations alone do not say it."""

# Each path that these crates export is frozen, and so is each type that their signatures reach.
CRATES = ("klamm_client", "klamm_store", "klamm")

# Libraries that klamm's tests can name. Of a signature with a type from another one, the rest is pinned.
LIBRARIES = {"std", "core", "bytes", "futures_util", "serde", "serde_json", "tokio"}
REEXPORTS = {"datafusion::arrow": "klamm::sql::arrow"}

# Macros that declare nothing that a program can name.
PRIVATE_MACROS = {"numbers", "texts"}

# Declarations do not show auto traits. Types and futures without type parameters are pinned as Send, and types as Sync, except these.
NOT_SYNC = {"klamm_filter::IncrementalFilter"}
# Async functions, by how their paths begin.
NOT_SEND = (
    "klamm::Klamm::",
    "klamm::Seed::",
    "klamm::between_brokers",
    "klamm::certificate_expiries",
    "klamm::dev::DevCluster::reload",
    "klamm::dev::DevCluster::start",
    "klamm::dev::DevCluster::stop",
    "klamm::embedded::MessageBroker::start",
    "klamm::embedded::MessageBroker::stop",
    "klamm::recovery::",
    "klamm::storage::",
    "klamm_store::suite::failover_outcomes",
)

# The pins of 4549bc0 that d0f5763 broke. Nothing is added.
BROKEN = {
    "4549bc0": """
        klamm_Config klamm_StartError_Folder klamm_StartError_Folder_from klamm_StartError_Open klamm_StartError_Open_from
        klamm_StartError_Unserved klamm_StartError_Unserved_from klamm_StartError_is_exhaustive
        klamm_config_ConfigError_is_exhaustive klamm_config_Kind_is_exhaustive klamm_config_Source_is_exhaustive

        klamm_client_Client_alter_topic klamm_client_Client_describe_group klamm_client_Client_topic_config
        klamm_client_Error_Connect klamm_client_Error_is_exhaustive klamm_client_Fetched klamm_client_Fetcher_positions
        klamm_client_GroupConsumer_abandon klamm_client_GroupConsumer_leave klamm_client_GroupOptions
        klamm_client_Options klamm_client_Options_traits klamm_client_ProducerOptions klamm_client_Summary
        klamm_client_Producer_open_bytes klamm_client_Producer_send klamm_client_Producer_start
        klamm_client_accumulator_Accumulator_close klamm_client_accumulator_Accumulator_drain klamm_client_accumulator_Accumulator_push
        klamm_client_accumulator_Ready klamm_client_accumulator_Ready_traits

        klamm_store_BatchAt klamm_store_Claim klamm_store_Extent klamm_store_Merge klamm_store_ShardStore
        klamm_model_StorageClass_is_exhaustive klamm_records_BatchError_Timestamp klamm_records_ErrorClass_is_exhaustive
    """.split()
}


def can_grow(path: str) -> bool:
    """Whether a type may gain fields or variants. Programs build it with `..Default::default()`, and match it with `_`."""
    follows_kafka = path == "klamm_client::ApiKey" or (path.startswith("klamm::protocol::") and not path.endswith(("Error", "::Records")))
    is_internal_error = path.endswith("Error") and path.split("::")[0] not in CRATES  # only the source of a public one
    return path == "klamm::Config" or follows_kafka or is_internal_error
