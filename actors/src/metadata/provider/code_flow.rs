//! The leader's part of the authorisation code flow (OpenID Connect Core 1.0, section 3.1).

use super::{KEYS_FRESH, ProviderCache, Providers, Published, REQUEST_WITHIN};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dfs_core::model::{ClientSecret, Provider, SignOnRefusal};
use dfs_core::wire::metadata::{Authorization, AuthorizationCode, IdToken};
use dfs_metadata::ProviderRecord;
use dfs_transport::world::{HttpsClient, World};
use http::Request;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The scopes that bring a person's name and groups. Each is requested if the provider has it.
const OPTIONAL_SCOPES: [&str; 3] = ["profile", "email", "groups"];
/// How long a refused code keeps its permit. This bounds the requests that strangers can cause.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);
/// Maximum length of a provider's error code that is shown.
const ERROR_CHARS_MAX: usize = 40;

/// The used fields of a token response, or of an error response (RFC 6749, section 5).
#[derive(Default, Deserialize)]
struct TokenResponse {
    id_token: Option<String>,
    error: Option<String>,
}

impl ProviderCache {
    async fn current(
        &self,
        world: &World,
        provider: &Provider,
    ) -> Result<Arc<Published>, SignOnRefusal> {
        match self.within(KEYS_FRESH) {
            Some(published) => Ok(published),
            None => self.refreshed(world, provider).await,
        }
    }
}

impl Providers {
    /// Returns where a browser signs in at `provider`.
    pub(crate) async fn authorization(
        &self,
        world: &World,
        provider: &ProviderRecord,
    ) -> Result<Authorization, SignOnRefusal> {
        let published = self.cache_of(provider).current(world, &provider.settings).await?;
        let discovery = &published.discovery;
        // The browser goes there, so it must not be a `javascript:` URL.
        if !discovery.authorization_endpoint.starts_with("https://") {
            return Err(SignOnRefusal::Unreachable("it has no HTTPS page to sign in".to_owned()));
        }

        let is_supported =
            |scope: &&str| discovery.scopes_supported.iter().any(|name| name == scope);
        let scopes = ["openid"].into_iter().chain(OPTIONAL_SCOPES.into_iter().filter(is_supported));
        Ok(Authorization {
            endpoint: discovery.authorization_endpoint.clone(),
            client_id: provider.settings.client_id.clone(),
            scope: Vec::from_iter(scopes).join(" "),
        })
    }

    /// Exchanges an authorisation code for an ID token, which is not verified yet.
    pub(crate) async fn redeem(
        &self,
        world: &World,
        provider: &ProviderRecord,
        secret: &ClientSecret,
        code: &AuthorizationCode,
    ) -> Result<IdToken, SignOnRefusal> {
        let (cache, settings) = (self.cache_of(provider), &provider.settings);
        let busy = |_| SignOnRefusal::Unreachable("too many people are signing in".to_owned());
        let _permit = cache.redemptions.try_acquire().map_err(busy)?;
        let published = cache.current(world, settings).await?;

        let exchange = async {
            let request =
                token_request(&published.discovery.token_endpoint, settings, secret, code);
            let client = HttpsClient::new(settings.authorities.clone());
            let response = world.network.https(request.ok()?, client.into()).await;
            serde_json::from_slice(response.ok()?.body()).ok()
        };
        let response: Option<TokenResponse> =
            timeout(REQUEST_WITHIN, exchange).await.ok().flatten();
        let TokenResponse { id_token, error } = response.unwrap_or_default();
        if let Some(token) = id_token {
            return Ok(IdToken(token));
        }

        sleep(REFUSAL_DELAY).await;
        let reason = error.as_deref().unwrap_or("no response");
        Err(SignOnRefusal::Code(reason.escape_default().take(ERROR_CHARS_MAX).collect()))
    }
}

/// Builds a token request (RFC 6749, sections 2.3.1 and 4.1.3).
fn token_request(
    url: &str,
    provider: &Provider,
    ClientSecret(secret): &ClientSecret,
    code: &AuthorizationCode,
) -> http::Result<Request<Bytes>> {
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.extend_pairs([
        ("grant_type", "authorization_code"),
        ("code", &code.code),
        ("code_verifier", &code.verifier),
        ("redirect_uri", &code.redirect_uri),
    ]);

    let mut request = Request::post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    if secret.is_empty() {
        form.append_pair("client_id", &provider.client_id);
    } else {
        let encode = |bytes| String::from_iter(form_urlencoded::byte_serialize(bytes));
        let pair = format!("{}:{}", encode(provider.client_id.as_bytes()), encode(secret));
        request = request.header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(pair)));
    }
    request.body(form.finish().into())
}
