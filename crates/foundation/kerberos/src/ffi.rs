//! Safe wrappers of MIT's GSSAPI library (RFC 2744). This is the workspace's only module with unsafe code.
//!
//! Invariants: the library is never unloaded. Each handle and output buffer is null or came from the library, has one owner, and is released
//! once, when that owner is dropped. No raw pointer leaves this module.
#![allow(unsafe_code, reason = "calls into a C library: docs/adr/0077")]

use std::{
    ffi::{CStr, CString, c_char, c_int, c_void},
    marker::PhantomData,
    ops::Range,
    ptr::{null, null_mut},
    sync::LazyLock,
};

use libloading::Library;

use crate::{FailureKind, KerberosError};

const GSS_S_COMPLETE: u32 = 0;
const GSS_S_CONTINUE_NEEDED: u32 = 1;
/// The library replaces a minor status of 0 with a number from this range, whose message is "Success".
const PLACEHOLDER_MINORS: Range<u32> = 100_001..101_000;
const GSS_C_GSS_CODE: c_int = 1;
const GSS_C_MECH_CODE: c_int = 2;
const GSS_C_INDEFINITE: u32 = u32::MAX;
const GSS_C_MUTUAL_FLAG: u32 = 2;
const GSS_C_INTEG_FLAG: u32 = 32;
/// A message may quote a name from the peer's token.
const MESSAGE_CHARS_MAX: usize = 400;

type Opaque = *mut c_void;

/// A pointer to one of the library's constant OIDs or OID sets. Their layout differs between platforms, so it stays opaque.
#[derive(Clone, Copy)]
#[repr(transparent)]
struct Constant(*const c_void);

// SAFETY: The pointee is immutable, and lives as long as the library.
unsafe impl Send for Constant {}
// SAFETY: As above.
unsafe impl Sync for Constant {}

/// A `gss_buffer_desc` that the library only reads.
#[repr(C)]
struct Input<'a>(usize, *const u8, PhantomData<&'a [u8]>);

impl<'a> Input<'a> {
    fn new(bytes: &'a [u8]) -> Self {
        Self(bytes.len(), if bytes.is_empty() { null() } else { bytes.as_ptr() }, PhantomData)
    }
}

/// A `gss_buffer_desc` that the library allocates.
#[derive(Default)]
#[repr(C)]
struct Output(usize, *mut u8);

impl Output {
    fn bytes(&self) -> &[u8] {
        if self.1.is_null() {
            return &[];
        }
        // SAFETY: The library has stored an allocation of this length, which lives until `self` is dropped.
        unsafe { std::slice::from_raw_parts(self.1, self.0) }
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        if let Ok(api) = api() {
            // SAFETY: The buffer is empty or the library's, and is not used again.
            unsafe { (api.gss_release_buffer)(&mut 0, self) };
        }
    }
}

/// A `gss_key_value_set_desc`: the number of pairs of C strings, and their address.
#[repr(C)]
struct StoreOptions(u32, *const [*const c_char; 2]);

macro_rules! symbols {
    ($(fn $function:ident($($parameter:ty),*) $(-> $result:ty)?;)* $(static $field:ident = $symbol:literal;)*) => {
        struct Api {
            $($function: unsafe extern "C" fn($($parameter),*) $(-> $result)?,)*
            $($field: Constant,)*
            _library: Library,
        }

        fn load() -> Result<Api, libloading::Error> {
            // SAFETY: The library's initializers have no preconditions. Each type is that of the declaration in gssapi.h, gssapi_ext.h,
            // gssapi_krb5.h or krb5.h, and `Api` keeps the library loaded.
            unsafe {
                let library = Library::new(klamm_env::GSSAPI_LIBRARY)?;
                Ok(Api {
                    $($function: *library.get(stringify!($function))?,)*
                    $($field: **library.get::<*const Constant>($symbol)?,)*
                    _library: library,
                })
            }
        }
    };
}

// A required pointer is declared as a reference, and an optional one as a raw pointer.
symbols! {
    fn gss_import_name(&mut u32, &Input<'_>, Constant, &mut Opaque) -> u32;
    fn gss_display_name(&mut u32, Opaque, &mut Output, *mut Opaque) -> u32;
    fn gss_display_status(&mut u32, u32, c_int, Constant, &mut u32, &mut Output) -> u32;
    fn gss_acquire_cred_from(&mut u32, Opaque, u32, Constant, c_int, *const StoreOptions, &mut Opaque, *mut Opaque, *mut u32) -> u32;
    fn gss_accept_sec_context(
        &mut u32, &mut Opaque, Opaque, &Input<'_>, Opaque, &mut Opaque, *mut Opaque, &mut Output, *mut u32, *mut u32, *mut Opaque
    ) -> u32;
    fn gss_init_sec_context(
        &mut u32, Opaque, &mut Opaque, Opaque, Constant, u32, u32, Opaque, &Input<'_>, *mut Opaque, &mut Output, *mut u32, *mut u32
    ) -> u32;
    fn gss_wrap(&mut u32, Opaque, c_int, u32, &Input<'_>, *mut c_int, &mut Output) -> u32;
    fn gss_unwrap(&mut u32, Opaque, &Input<'_>, &mut Output, *mut c_int, *mut u32) -> u32;
    fn gss_release_buffer(&mut u32, &mut Output) -> u32;
    fn gss_release_name(&mut u32, &mut Opaque) -> u32;
    fn gss_release_cred(&mut u32, &mut Opaque) -> u32;
    fn gss_delete_sec_context(&mut u32, &mut Opaque, *mut Output) -> u32;
    fn krb5_init_context(&mut Opaque) -> i32;
    fn krb5_get_default_realm(Opaque, &mut *mut c_char) -> i32;
    fn krb5_free_default_realm(Opaque, *mut c_char);
    fn krb5_free_context(Opaque);
    static mechanism = "gss_mech_krb5";
    static mechanisms = "gss_mech_set_krb5";
    static principal_name = "GSS_KRB5_NT_PRINCIPAL_NAME";
    static service_name = "GSS_C_NT_HOSTBASED_SERVICE";
}

fn api() -> Result<&'static Api, KerberosError> {
    static API: LazyLock<Result<Api, libloading::Error>> = LazyLock::new(load);
    API.as_ref().map_err(KerberosError::MissingLibrary)
}

/// Calls `function` with a place for the minor status, and fails unless the major status is `expected`.
fn call(expected: u32, function: impl FnOnce(&Api, &mut u32) -> u32) -> Result<(), KerberosError> {
    let (api, mut minor) = (api()?, 0);
    let major = function(api, &mut minor);
    if major == expected {
        return Ok(());
    }
    // The library keeps the detailed message in this thread's storage.
    let (status, kind) = if minor == 0 || PLACEHOLDER_MINORS.contains(&minor) {
        (major, GSS_C_GSS_CODE)
    } else {
        (minor, GSS_C_MECH_CODE)
    };
    let mut message = Output::default();
    // SAFETY: All pointers are valid, and the function accepts any status.
    unsafe { (api.gss_display_status)(&mut 0, status, kind, api.mechanism, &mut 0, &mut message) };
    let message = String::from_utf8_lossy(message.bytes());
    let detail = message.chars().filter(|c| !c.is_control()).take(MESSAGE_CHARS_MAX).collect();
    Err(KerberosError::Failed { kind: FailureKind::of(major, minor), detail })
}

macro_rules! handle {
    ($(#[$doc:meta])* $name:ident, $release:ident $(, $argument:expr)?) => {
        $(#[$doc])*
        #[derive(Default)]
        pub(crate) struct $name(Opaque);

        // SAFETY: The library ties no handle to a thread. The type is not `Sync`, so only one thread uses it at a time.
        unsafe impl Send for $name {}

        impl Drop for $name {
            fn drop(&mut self) {
                if !self.0.is_null() && let Ok(api) = api() {
                    // SAFETY: The handle is the library's, and is not used again.
                    unsafe { (api.$release)(&mut 0, &mut self.0 $(, $argument)?) };
                }
            }
        }
    };
}

handle! {
    /// A principal or a service. The default value selects the default principal.
    Name, gss_release_name
}
handle! {
    /// An open keytab or ticket cache.
    Credential, gss_release_cred
}
handle! {
    /// The security context of one login.
    Context, gss_delete_sec_context, null_mut()
}

fn c_string(bytes: &[u8]) -> Result<CString, KerberosError> {
    CString::new(bytes).map_err(|_| KerberosError::NulInName)
}

impl Name {
    /// Parses `primary[/instance][@REALM]`.
    pub(crate) fn principal(text: &str) -> Result<Self, KerberosError> {
        Self::import(text, api()?.principal_name)
    }

    /// Parses `service[@host]`. Without a host, an acceptor matches every host in its keytab.
    pub(crate) fn service(text: &str) -> Result<Self, KerberosError> {
        Self::import(text, api()?.service_name)
    }

    fn import(text: &str, kind: Constant) -> Result<Self, KerberosError> {
        let (text, mut name) = (c_string(text.as_bytes())?, Self::default());
        // SAFETY: The input outlives the call, and the library copies it.
        call(GSS_S_COMPLETE, |api, minor| unsafe {
            (api.gss_import_name)(minor, &Input::new(text.as_bytes()), kind, &mut name.0)
        })?;
        Ok(name)
    }

    /// Returns the name as text. A lossy conversion could merge two users, so a name must be UTF-8.
    pub(crate) fn text(&self) -> Result<String, KerberosError> {
        let mut text = Output::default();
        // SAFETY: The name is live or null, which the library reports as an error.
        call(GSS_S_COMPLETE, |api, minor| unsafe {
            (api.gss_display_name)(minor, self.0, &mut text, null_mut())
        })?;
        String::from_utf8(text.bytes().to_vec()).map_err(|_| KerberosError::MalformedToken)
    }
}

/// The values of `gss_cred_usage_t`.
#[derive(Clone, Copy)]
pub(crate) enum Usage {
    Initiate = 1,
    Accept = 2,
}

impl Credential {
    /// Opens the credentials of `name`. `store` has MIT's credential store options, such as `keytab`. The call may wait for the KDC.
    pub(crate) fn acquire(
        name: &Name,
        usage: Usage,
        store: &[(&CStr, String)],
    ) -> Result<Self, KerberosError> {
        let values =
            store.iter().map(|(_, value)| c_string(value.as_bytes())).collect::<Result<Vec<_>, _>>()?;
        let pairs: Vec<_> =
            store.iter().zip(&values).map(|((key, _), value)| [key.as_ptr(), value.as_ptr()]).collect();
        let options = StoreOptions(pairs.len() as u32, pairs.as_ptr());
        let options = if pairs.is_empty() { null() } else { &raw const options };
        let mut credential = Self::default();
        // SAFETY: The name is live or null. The options and their strings outlive the call, and the library copies them.
        call(GSS_S_COMPLETE, |api, minor| unsafe {
            (api.gss_acquire_cred_from)(
                minor,
                name.0,
                GSS_C_INDEFINITE,
                api.mechanisms,
                usage as c_int,
                options,
                &mut credential.0,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(credential)
    }
}

impl Context {
    /// Verifies a client's first token. Returns the context, the client, and the proof for a client that wants mutual authentication.
    pub(crate) fn accept(
        credential: &Credential,
        token: &[u8],
    ) -> Result<(Self, Name, Vec<u8>), KerberosError> {
        let (mut context, mut client, mut proof) = (Self::default(), Name::default(), Output::default());
        // SAFETY: The credential and the token outlive the call. Each output has an owner, also after a failure.
        call(GSS_S_COMPLETE, |api, minor| unsafe {
            (api.gss_accept_sec_context)(
                minor,
                &mut context.0,
                credential.0,
                &Input::new(token),
                null_mut(),
                &mut client.0,
                null_mut(),
                &mut proof,
                null_mut(),
                null_mut(),
                null_mut(),
            )
        })?;
        Ok((context, client, proof.bytes().to_vec()))
    }

    /// Without `proof`, returns a client's first token. With it, verifies the server. A failure consumes the context.
    pub(crate) fn initiate(
        mut self,
        credential: &Credential,
        server: &Name,
        proof: Option<&[u8]>,
    ) -> Result<(Self, Vec<u8>), KerberosError> {
        let expected = if proof.is_some() { GSS_S_COMPLETE } else { GSS_S_CONTINUE_NEEDED };
        let (input, mut token) = (Input::new(proof.unwrap_or_default()), Output::default());
        // SAFETY: The handles are live or null, and the input outlives the call. The library updates the context's handle in place.
        call(expected, |api, minor| unsafe {
            (api.gss_init_sec_context)(
                minor,
                credential.0,
                &mut self.0,
                server.0,
                api.mechanism,
                GSS_C_MUTUAL_FLAG | GSS_C_INTEG_FLAG,
                0,
                null_mut(),
                &input,
                null_mut(),
                &mut token,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok((self, token.bytes().to_vec()))
    }

    /// Returns a token with `message` and its checksum. The call does no I/O.
    pub(crate) fn sign(&mut self, message: &[u8]) -> Result<Vec<u8>, KerberosError> {
        let mut token = Output::default();
        // SAFETY: The message outlives the call. The library reports a null or incomplete context as an error.
        call(GSS_S_COMPLETE, |api, minor| unsafe {
            (api.gss_wrap)(minor, self.0, 0, 0, &Input::new(message), null_mut(), &mut token)
        })?;
        Ok(token.bytes().to_vec())
    }

    /// Verifies a token from the peer, and returns its message. The call does no I/O.
    pub(crate) fn verify(&mut self, token: &[u8]) -> Result<Vec<u8>, KerberosError> {
        // The library may rotate the token's bytes in place, so it gets a writable copy.
        let (mut copy, mut message) = (token.to_vec(), Output::default());
        let input = Input(copy.len(), copy.as_mut_ptr(), PhantomData);
        // SAFETY: The copy outlives the call. The library reports a null or incomplete context as an error.
        call(GSS_S_COMPLETE, |api, minor| unsafe {
            (api.gss_unwrap)(minor, self.0, &input, &mut message, null_mut(), null_mut())
        })?;
        Ok(message.bytes().to_vec())
    }
}

/// Returns `default_realm` of `krb5.conf`, if it has one.
pub(crate) fn default_realm() -> Result<Option<String>, KerberosError> {
    let (api, mut context, mut realm) = (api()?, null_mut(), null_mut());
    // SAFETY: Each output is used only after its call has succeeded, and is freed once. The realm is a C string, which is copied first.
    unsafe {
        if (api.krb5_init_context)(&mut context) != 0 {
            return Ok(None);
        }
        let text = ((api.krb5_get_default_realm)(context, &mut realm) == 0).then(|| {
            let text = CStr::from_ptr(realm).to_string_lossy().into_owned();
            (api.krb5_free_default_realm)(context, realm);
            text
        });
        (api.krb5_free_context)(context);
        Ok(text)
    }
}
