//! The `/config` and `/mode` routes. Without a name in the path, they apply to the default context. A subject inherits settings from its
//! context, and a context from `:.__GLOBAL:`.

use klamm_registry::{Command, Level, Mode, Registry, names};
use serde_json::{Map, Value, json};

use crate::{
    body::JsonBody,
    call::RequestContext,
    error::{Code, Error, Result},
    host::Action,
    message::Response,
};

/// GET /config[/{scope}]
pub(crate) async fn config(call: &RequestContext<'_>, scope: &str) -> Result {
    let scope = call.authorize_scope(scope, Action::Read)?;
    let registry = call.caught_up_image().await?;
    if !has_config(&registry, &scope)
        && !is_default_or_global_context(&scope)
        && !call.query.default_to_global
    {
        return Err(Code::NoLevel.with(format!("'{scope}' has no compatibility level of its own")));
    }
    Ok(config_response(&registry, &scope))
}

/// PUT /config[/{scope}]
pub(crate) async fn set_config(call: &RequestContext<'_>, scope: &str) -> Result {
    let scope = call.authorize_scope(scope, Action::Configure)?;
    let mut body = JsonBody::parse(call.body)?;
    // `compatibilityLevel` is the field's name in responses, which some clients send back as a request.
    let level_name = body.take_nullable::<String>("compatibility", Code::InvalidLevel)?;
    let level_name = level_name.or(body.take_nullable("compatibilityLevel", Code::InvalidLevel)?);
    let choose_level = |name: String| {
        parse_choice("compatibility level", &name, &Level::ALL, Level::name, Code::InvalidLevel)
    };
    let level = level_name.map(|name| name.map(choose_level).transpose()).transpose()?;
    let normalize = body.take_nullable("normalize", Code::Unprocessable)?;
    let policy = body.take_nullable::<String>("compatibilityPolicy", Code::Unprocessable)?;
    let choose_policy = |name: String| {
        parse_choice("compatibility policy", &name, &[false, true], policy_name, Code::Unprocessable)
    };
    let policy = policy.filter(|name| name.as_deref() != Some(""));
    let lenient = policy.map(|name| name.map(choose_policy).transpose()).transpose()?;
    let is_strict = body.take_nullable::<bool>("validateNewSchemas", Code::Unprocessable)?;
    body.finish(&[])?;
    let mut fields = Map::new();
    fields.extend(level.map(|level| ("compatibility".to_owned(), json!(level.map(Level::name)))));
    fields.extend(normalize.map(|normalize| ("normalize".to_owned(), json!(normalize))));
    fields.extend(lenient.map(|lenient| ("compatibilityPolicy".to_owned(), json!(lenient.map(policy_name)))));
    if fields.is_empty() && is_strict.is_none() {
        return Err(Code::InvalidLevel.with(
            "the body has none of 'compatibility', 'compatibilityPolicy', 'normalize' and 'validateNewSchemas'",
        ));
    }
    if let Some(is_strict) = is_strict {
        set_strictness(call, &scope, is_strict).await?;
    }
    if !fields.is_empty() {
        let change: Vec<_> = fields
            .iter()
            .map(|(name, value)| format!("{name}={}", value.to_string().trim_matches('"')))
            .collect();
        let command = Command::Configure { scope: scope.clone(), level, normalize, lenient };
        call.submit_and_audit(command, &scope, &format!("set {}", change.join(" "))).await?;
    }
    fields.extend(is_strict.map(|is_strict| ("validateNewSchemas".to_owned(), json!(is_strict))));
    Ok(Response::json(&fields))
}

async fn set_strictness(call: &RequestContext<'_>, scope: &str, is_strict: Option<bool>) -> Result<()> {
    let registry = call.caught_up_image().await?;
    if registry.own_strictness(scope) == is_strict {
        return Ok(());
    }
    let command = Command::SetStrictness { scope: scope.to_owned(), is_strict };
    let change = format!("set validateNewSchemas={}", json!(is_strict));
    call.submit_and_audit(command, scope, &change).await.map(drop)
}

/// DELETE /config[/{scope}]
pub(crate) async fn delete_config(call: &RequestContext<'_>, scope: &str) -> Result {
    let scope = call.authorize_scope(scope, Action::Configure)?;
    let before = call.caught_up_image().await?;
    if !has_config(&before, &scope) && !is_default_or_global_context(&scope) {
        return Err(Error::no_subject(&scope));
    }
    let command = Command::Configure {
        scope: scope.clone(),
        level: Some(None),
        normalize: Some(None),
        lenient: Some(None),
    };
    call.submit_and_audit(command, &scope, "delete the configuration").await?;
    set_strictness(call, &scope, None).await?;
    Ok(config_response(&before, &scope))
}

/// GET /mode[/{scope}]
pub(crate) async fn mode(call: &RequestContext<'_>, scope: &str) -> Result {
    let scope = call.authorize_scope(scope, Action::Read)?;
    let registry = call.caught_up_image().await?;
    let mode = if call.query.default_to_global {
        Some(registry.mode(&scope))
    } else {
        explicit_mode(&registry, &scope)
    };
    mode.map(mode_response).ok_or_else(|| Code::NoMode.with(format!("'{scope}' has no mode of its own")))
}

/// PUT /mode[/{scope}]
pub(crate) async fn set_mode(call: &RequestContext<'_>, scope: &str) -> Result {
    let scope = call.authorize_scope(scope, Action::Configure)?;
    let mut body = JsonBody::parse(call.body)?;
    let name = body.take::<String>("mode", Code::InvalidMode)?.unwrap_or_default();
    let mode = parse_choice("mode", &name, &Mode::ALL, Mode::name, Code::InvalidMode)?;
    body.finish(&[])?;
    let command = Command::SetMode { scope: scope.clone(), mode: Some(mode), force: call.query.force };
    call.submit_and_audit(command, &scope, &format!("set mode={}", mode.name())).await?;
    Ok(mode_response(mode))
}

/// DELETE /mode[/{scope}]
pub(crate) async fn delete_mode(call: &RequestContext<'_>, scope: &str) -> Result {
    let scope = call.authorize_scope(scope, Action::Configure)?;
    let before =
        explicit_mode(&call.caught_up_image().await?, &scope).ok_or_else(|| Error::no_subject(&scope))?;
    call.submit_and_audit(
        Command::SetMode { scope: scope.clone(), mode: None, force: false },
        &scope,
        "delete the mode",
    )
    .await?;
    Ok(mode_response(before))
}

/// Returns whether `scope` is the default or the global context, which report settings even if none were set.
fn is_default_or_global_context(scope: &str) -> bool {
    scope.is_empty() || scope == names::GLOBAL_CONTEXT
}

fn has_config(registry: &Registry, scope: &str) -> bool {
    let settings = registry.settings(scope);
    settings.level.is_some()
        || settings.normalize.is_some()
        || settings.lenient.is_some()
        || registry.own_strictness(scope).is_some()
}

fn explicit_mode(registry: &Registry, scope: &str) -> Option<Mode> {
    registry
        .settings(scope)
        .mode
        .or_else(|| is_default_or_global_context(scope).then(|| registry.mode(scope)))
}

fn config_response(registry: &Registry, scope: &str) -> Response {
    let mut config = json!({"compatibilityLevel": registry.level(scope).name()});
    if let Some(normalize) = registry.normalize(scope) {
        config["normalize"] = Value::Bool(normalize);
    }
    if let Some(lenient) = registry.lenient(scope) {
        config["compatibilityPolicy"] = policy_name(lenient).into();
    }
    if let Some(is_strict) = registry.strictness(scope) {
        config["validateNewSchemas"] = Value::Bool(is_strict);
    }
    Response::json(&config)
}

fn policy_name(lenient: bool) -> &'static str {
    if lenient { "LENIENT" } else { "STRICT" }
}

fn mode_response(mode: Mode) -> Response {
    Response::json(&json!({"mode": mode.name()}))
}

fn parse_choice<T: Copy>(
    setting: &str,
    text: &str,
    all: &[T],
    name: fn(T) -> &'static str,
    code: Code,
) -> Result<T> {
    all.iter().copied().find(|choice| name(*choice).eq_ignore_ascii_case(text)).ok_or_else(|| {
        let names: Vec<_> = all.iter().copied().map(name).collect();
        code.with(format!("Invalid {setting}: '{text:.50}' is none of {}", names.join(", ")))
    })
}
