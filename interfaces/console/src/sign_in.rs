//! Signs people in, with a password or through a provider. The leader checks both.
//!
//! The authorisation code flow keeps no state here. The browser keeps a random PKCE verifier
//! (RFC 7636) in its `sessionStorage`, from which `state` and `nonce` are derived. A cookie would
//! not do, because a page on the gateway's port could replace it.

use crate::Console;
use crate::access;
use crate::form::Inputs;
use crate::page::notice;
use crate::route::Link;
use crate::server::{Site, html};
use axum::http::StatusCode;
use axum::http::header::SET_COOKIE;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Redirect, Response};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use dfs_client::failure::Failure;
use dfs_client::{ClientError, ErrorKind};
use dfs_core::model::provider_error;
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{AuthorizationCode, Password, SignInProof, SignOnRefusal};
use dfs_transport::small_file::decode_lossy;

/// The path to which providers send the browser back.
const CALLBACK: &str = "/sign-in/callback";
const NO_LEADER: &str = "No metadata leader is responding, so nobody can sign in right now.";
const USED_PASSWORD: &str = "The name or the password is wrong, or the password was used already: \
                             the first one works only once.";

/// Returns the SHA-256 hash of a text, as PKCE's method `S256` encodes it.
fn hash(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(access::fingerprint(text))
}

fn state(verifier: &str, issuer: &str) -> String {
    hash(&format!("state {verifier} {issuer}"))
}

fn nonce(verifier: &str) -> String {
    hash(&format!("nonce {verifier}"))
}

/// Serves `/` and the pages below `/sign-in/`. `origin` is present if a form was sent.
pub async fn respond(
    site: &Site,
    console: &Console,
    page: &str,
    head: &Parts,
    inputs: &Inputs,
    origin: Option<&str>,
) -> Response {
    if page == "callback" && origin.is_none() {
        return html(StatusCode::OK, notice::callback(CALLBACK, inputs));
    }

    // This also finds an outage. A sign-in cannot be cut short, since it may use up a password.
    let issuers = site.outage.ask(console.gateway.sign_on().console_providers()).await;
    let show = |status: StatusCode, message: Option<&str>| {
        let issuers = issuers.as_deref().unwrap_or_default();
        html(status, notice::sign_in(issuers, inputs.text("user"), message))
    };
    let error = issuers.as_ref().err();
    if error.is_some_and(|error| error.kind() == ErrorKind::Unavailable) {
        let status =
            if origin.is_some() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
        return show(status, Some(NO_LEADER));
    }

    let result = match (page, origin) {
        (_, None) => return show(StatusCode::OK, error.map(ToString::to_string).as_deref()),
        ("provider", Some(origin)) => {
            site.throttle.check(head, forward(site, console, inputs.text("issuer"), origin)).await
        }
        ("callback", Some(origin)) => match code(console, inputs, origin).await {
            Ok(code) => open_session(site, console, SignInProof::Code(code), head, origin).await,
            Err(error) => Err(error),
        },
        (_, Some(origin)) => {
            open_session(site, console, password_proof(site, inputs), head, origin).await
        }
    };

    let message = match result {
        Ok(response) => return response,
        Err(error) if error.kind() == ErrorKind::Unavailable => NO_LEADER.to_owned(),
        Err(ClientError::Refused(Refusal::SignOn(SignOnRefusal::WrongPassword)))
            if Password(inputs.text("password").to_owned()).is_one_time() =>
        {
            USED_PASSWORD.to_owned()
        }
        Err(error) => Failure::from(error).message,
    };
    show(StatusCode::FORBIDDEN, Some(&message))
}

/// Returns the proof in the form for a password. Chooses the replacement for a one-time password.
fn password_proof(site: &Site, inputs: &Inputs) -> SignInProof {
    let user = inputs.text("user").trim().to_owned();
    let password = Password(decode_lossy(inputs.text("password").as_bytes()));
    if !password.is_one_time() {
        return SignInProof::Password(user, password);
    }

    let replacement = Password::from_random(site.world.entropy.wide_number());
    SignInProof::Replacement { user, password, replacement }
}

fn refusal(reason: &str) -> ClientError {
    ClientError::Refused(Refusal::SignOn(SignOnRefusal::Code(reason.to_owned())))
}

/// Sends the browser to a provider with an authentication request.
async fn forward(
    site: &Site,
    console: &Console,
    issuer: &str,
    origin: &str,
) -> Result<Response, ClientError> {
    let authorization = console.gateway.sign_on().authorization(issuer).await?;
    let verifier = access::secret(&site.world.entropy) + &access::secret(&site.world.entropy);

    let url = Link::new(authorization.endpoint)
        .with("response_type", "code")
        .with("client_id", authorization.client_id)
        .with("scope", authorization.scope)
        .with("redirect_uri", format_args!("{origin}{CALLBACK}"))
        .with("state", state(&verifier, issuer))
        .with("nonce", nonce(&verifier))
        .with("code_challenge", hash(&verifier))
        .with("code_challenge_method", "S256");
    Ok(html(StatusCode::OK, notice::forward(&url, issuer, &verifier)))
}

/// Returns the code from a provider's response, if it answers the request that this tab has made.
///
/// Only then is the provider's error shown. Otherwise any link could put its text on the page.
async fn code(
    console: &Console,
    inputs: &Inputs,
    origin: &str,
) -> Result<AuthorizationCode, ClientError> {
    let (issuer, verifier) = (inputs.text("issuer"), inputs.text("verifier"));
    if verifier.is_empty() || inputs.text("state") != state(verifier, issuer) {
        return Err(refusal("it did not begin in this tab"));
    }

    // The response must name the provider that was asked, if that ever names itself (RFC 9207).
    let is_from_issuer = match inputs.text("iss") {
        "" => !*console.gateway.sign_on().authorization(issuer).await?.names_issuer,
        named => named == issuer,
    };
    if !is_from_issuer {
        return Err(refusal("its response lacks `iss`, or names another provider"));
    }
    if !inputs.text("error").is_empty() {
        return Err(refusal(&provider_error(
            inputs.text("error"),
            inputs.text("error_description"),
        )));
    }

    Ok(AuthorizationCode {
        issuer: issuer.to_owned(),
        code: inputs.text("code").to_owned(),
        verifier: verifier.to_owned(),
        nonce: nonce(verifier),
        redirect_uri: format!("{origin}{CALLBACK}"),
    })
}

/// Checks a proof, and sends the browser to the start page of a new session.
pub async fn open_session(
    site: &Site,
    console: &Console,
    proof: SignInProof,
    head: &Parts,
    origin: &str,
) -> Result<Response, ClientError> {
    let new_password = match &proof {
        SignInProof::Replacement { replacement, .. } => Some(replacement.clone()),
        _ => None,
    };

    let identity = site.throttle.check(head, console.gateway.sign_on().sign_in(proof)).await?;
    let (home, cookie) = site.sessions.open(Some(identity), new_password, Some(origin));
    Ok(([(SET_COOKIE, cookie)], Redirect::to(&format!("{home}start"))).into_response())
}
