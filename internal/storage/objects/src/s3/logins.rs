//! The clients for Google Cloud Storage and Azure Blob Storage. Only the variables here reach `object_store`, which would
//! otherwise fall back to the machine's metadata service.

use std::{fs::File, io::Read};

use object_store::{
    ClientOptions,
    azure::{AzureConfigKey, MicrosoftAzure, MicrosoftAzureBuilder},
    client::HttpConnector,
    gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder},
};

use super::{S3Error, S3Options, renewal::Renewals, retries};

const KEY_FILE_BYTES_MAX: u64 = 64 << 10;

type AzureVariable = (&'static str, AzureConfigKey);
const CLIENT: AzureVariable = ("AZURE_CLIENT_ID", AzureConfigKey::ClientId);
const TENANT: AzureVariable = ("AZURE_TENANT_ID", AzureConfigKey::AuthorityId);
/// The kinds of login as `object_store` names them, with their variables. The first complete one counts.
const AZURE_LOGINS: [(&str, &[AzureVariable]); 4] = [
    ("access_key", &[("AZURE_STORAGE_KEY", AzureConfigKey::AccessKey)]),
    ("sas_token", &[("AZURE_STORAGE_SAS_TOKEN", AzureConfigKey::SasKey)]),
    (
        "workload_identity",
        &[CLIENT, TENANT, ("AZURE_FEDERATED_TOKEN_FILE", AzureConfigKey::FederatedTokenFile)],
    ),
    ("client_secret", &[CLIENT, TENANT, ("AZURE_CLIENT_SECRET", AzureConfigKey::ClientSecret)]),
];

pub(super) fn google(
    options: &S3Options,
    bucket: &str,
    renewals: &Renewals,
    http: impl HttpConnector,
) -> Result<GoogleCloudStorage, S3Error> {
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(bucket)
        .with_client_options(ClientOptions::new().with_allow_http(true))
        .with_retry(retries())
        .with_http_connector(http);
    if let Some(url) = url(options, "GOOGLE_BASE_URL")? {
        builder = builder.with_base_url(url);
    }
    if let Some(path) = variable(options, "GOOGLE_APPLICATION_CREDENTIALS") {
        let mut key = String::new();
        File::open(path).and_then(|file| file.take(KEY_FILE_BYTES_MAX).read_to_string(&mut key)).map_err(
            |error| wrong(format!("cannot read the file in GOOGLE_APPLICATION_CREDENTIALS: {error}")),
        )?;
        builder = builder.with_service_account_key(key.trim_start_matches('\u{feff}'));
    } else if !options.uses_instance_role {
        return Err(wrong(
            "the bucket needs credentials: set GOOGLE_APPLICATION_CREDENTIALS, or in Google Cloud \
             bucket.instance.role=true (in a cluster, cluster.bucket.instance.role=true)",
        ));
    }
    (builder.clone().build())
        .and_then(|plain| builder.with_credentials(renewals.keep(plain.credentials())).build())
        .map_err(|error| wrong(format!("the credentials are not the key of a service account: {error}")))
}

/// Also returns the account.
pub(super) fn azure(
    options: &S3Options,
    container: &str,
    renewals: &Renewals,
    http: impl HttpConnector,
) -> Result<(MicrosoftAzure, String), S3Error> {
    let account = variable(options, "AZURE_STORAGE_ACCOUNT")
        .filter(|name| name.bytes().all(|byte| byte.is_ascii_alphanumeric()))
        .ok_or_else(|| wrong("set AZURE_STORAGE_ACCOUNT to the name of the storage account"))?;
    let is_set = |(name, _): &AzureVariable| variable(options, name).is_some();
    // Container Apps and App Service set both variables. `object_store` reads the second from the process. Azure Arc sets only the
    // first, and has another protocol.
    let identity =
        variable(options, "IDENTITY_HEADER").map_or(Ok(None), |_| url(options, "IDENTITY_ENDPOINT"))?;
    let (login, variables) = (AZURE_LOGINS.into_iter().find(|(_, variables)| variables.iter().all(is_set)))
        .or((identity.is_some() || options.uses_instance_role).then_some(("managed_identity", &[CLIENT])))
        .ok_or_else(|| {
            wrong(
                "the bucket needs credentials: set AZURE_STORAGE_KEY, or in Azure \
                 bucket.instance.role=true (in a cluster, cluster.bucket.instance.role=true)",
            )
        })?;
    let mut builder = MicrosoftAzureBuilder::new()
        .with_account(account)
        .with_container_name(container)
        .with_config(AzureConfigKey::CredentialType, login)
        .with_allow_http(true)
        .with_retry(retries())
        .with_http_connector(http);
    let urls = [
        (AzureConfigKey::Endpoint, url(options, "AZURE_STORAGE_ENDPOINT")?),
        (AzureConfigKey::AuthorityHost, url(options, "AZURE_AUTHORITY_HOST")?),
        (AzureConfigKey::MsiEndpoint, identity),
    ];
    for (key, value) in variables.iter().map(|(name, key)| (*key, variable(options, name))).chain(urls) {
        if let Some(value) = value {
            builder = builder.with_config(key, value);
        }
    }
    let store = (builder.clone().build())
        .and_then(|plain| builder.with_credentials(renewals.keep(plain.credentials())).build());
    Ok((store.map_err(|error| wrong(error.to_string()))?, account.into()))
}

fn variable<'a>(options: &'a S3Options, wanted: &str) -> Option<&'a str> {
    let (_, value) = options.variables.iter().find(|(name, _)| name == wanted)?;
    Some(value.trim()).filter(|value| !value.is_empty())
}

fn url<'a>(options: &'a S3Options, name: &str) -> Result<Option<&'a str>, S3Error> {
    match variable(options, name) {
        Some(url) if !super::is_url(url) => Err(wrong(format!("{name} must be a URL such as https://HOST"))),
        url => Ok(url.map(|url| url.trim_end_matches('/'))),
    }
}

fn wrong(why: impl Into<String>) -> S3Error {
    S3Error::Variable(why.into())
}
