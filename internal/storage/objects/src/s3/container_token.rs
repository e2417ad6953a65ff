//! A container's token for its credentials, if it comes in a variable.
//!
//! `object_store` reads that token only from a file. So it gets an empty file, and the transport fills in the empty header.

use async_trait::async_trait;
use http::{HeaderValue, header::AUTHORIZATION};
use object_store::{
    ClientOptions,
    aws::{AmazonS3Builder, AmazonS3ConfigKey},
    client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService},
};

use super::{S3Error, transport::Transport};

pub(super) const VARIABLE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN";

#[derive(Clone, Debug)]
struct WithToken {
    token: HeaderValue,
    transport: Transport,
}

/// Lets the builder's credentials use the token. As in Amazon's libraries, a file takes precedence.
pub(super) fn add(
    builder: AmazonS3Builder,
    token: &str,
    transport: Transport,
) -> Result<AmazonS3Builder, S3Error> {
    let file = AmazonS3ConfigKey::ContainerAuthorizationTokenFile;
    if builder.get_config_value(&file).is_some() {
        return Ok(builder);
    }
    let mut token = HeaderValue::from_str(token).map_err(|_| {
        S3Error::Variable(format!("{VARIABLE} has a line break or another invalid character"))
    })?;
    token.set_sensitive(true);
    Ok(builder.with_config(file, "/dev/null").with_http_connector(WithToken { token, transport }))
}

impl HttpConnector for WithToken {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for WithToken {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if let Some(header) = request.headers_mut().get_mut(AUTHORIZATION).filter(|it| it.is_empty()) {
            *header = self.token.clone();
        }
        self.transport.call(request).await
    }
}
