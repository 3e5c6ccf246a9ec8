//! Translates how a bucket is reached into the configuration of `object_store`.

use anyhow::{Context, Result, anyhow, bail, ensure};
use config::s3::{Access, Credentials, is_name};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};

/// `variable` reads the environment, where AWS's platforms say how a role is assumed.
pub(super) fn of(
    bucket: &str,
    access: &Access,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<AmazonS3Builder> {
    ensure!(is_name(&access.region), "{:?} is no region", access.region);
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_region(&access.region)
        .with_allow_http(true)
        // Backups are deleted one at a time, and not every server has the request for many.
        .with_disable_bulk_delete(true)
        .with_virtual_hosted_style_request(access.is_virtual_hosted);
    if let Some(mut url) = access.endpoint_url().map_err(|why| anyhow!("the endpoint {why}"))? {
        if access.is_virtual_hosted {
            let host = format!("{bucket}.{}", url.host_str().unwrap_or_default());
            url.set_host(Some(&host)).with_context(|| format!("{host:?} is no host name"))?;
        }
        builder = builder.with_endpoint(url.as_str().trim_end_matches('/'));
    }
    if access.has_checksums {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    let settings = credentials(&access.credentials, |name| variable(name).filter(|it| !it.is_empty()))?;
    Ok(settings.into_iter().fold(builder, |builder, (key, value)| builder.with_config(key, value)))
}

/// Fails if the source is incomplete, because `object_store` would then ask the metadata service of an instance.
fn credentials(
    source: &Credentials,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Vec<(Key, String)>> {
    let optional = |key, name| variable(name).map(|value| (key, value));
    let required =
        |key, name| optional(key, name).with_context(|| format!("the role for S3 needs the variable {name}"));
    let mut settings = Vec::new();
    match source {
        Credentials::Keys(keys) if !keys.are_usable() => bail!(
            "S3 needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, without spaces, or a role by --s3-credentials"
        ),
        Credentials::Keys(keys) => {
            let all = [
                (Key::AccessKeyId, &keys.access),
                (Key::SecretAccessKey, &keys.secret),
                (Key::Token, &keys.session_token),
            ];
            settings.extend(
                all.into_iter().filter(|it| !it.1.is_empty()).map(|it| (it.0, it.1.expose().to_owned())),
            );
        }
        Credentials::WebIdentity => {
            settings.push(required(Key::WebIdentityTokenFile, "AWS_WEB_IDENTITY_TOKEN_FILE")?);
            settings.push(required(Key::RoleArn, "AWS_ROLE_ARN")?);
            settings.extend(optional(Key::RoleSessionName, "AWS_ROLE_SESSION_NAME"));
            settings.extend(optional(Key::StsEndpoint, "AWS_ENDPOINT_URL_STS"));
        }
        Credentials::Container => {
            if let Some(task) =
                optional(Key::ContainerCredentialsRelativeUri, "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            {
                settings.push(task);
            } else {
                settings
                    .push(required(Key::ContainerCredentialsFullUri, "AWS_CONTAINER_CREDENTIALS_FULL_URI")?);
                settings.push(required(
                    Key::ContainerAuthorizationTokenFile,
                    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
                )?);
            }
        }
        Credentials::Instance => {
            let endpoint = optional(Key::MetadataEndpoint, "AWS_EC2_METADATA_SERVICE_ENDPOINT");
            settings.extend(endpoint.map(|it| (it.0, it.1.trim_end_matches('/').to_owned())));
        }
    }
    Ok(settings)
}

/// These tests look at the configuration, and connect to nothing.
#[cfg(test)]
mod tests {
    use super::*;
    use config::Secret;
    use config::s3::Keys;
    use object_store::ClientOptions;
    use object_store::client::{
        HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService,
    };
    use object_store::signer::{Method, Signer};
    use std::time::Duration;

    #[derive(Debug)]
    struct Offline;

    impl HttpConnector for Offline {
        fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
            Ok(HttpClient::new(Offline))
        }
    }

    #[async_trait::async_trait]
    impl HttpService for Offline {
        async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
            panic!("a request to {}", request.uri())
        }
    }

    fn keys() -> Credentials {
        Credentials::Keys(Keys { access: Secret::new("id"), secret: Secret::new("key"), ..Keys::default() })
    }

    #[test]
    fn the_bucket_is_named_in_the_path_or_in_the_host() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        for (endpoint, is_virtual_hosted, expected) in [
            ("", false, "https://s3.eu-west-1.amazonaws.com/backups/a.rdb"),
            ("", true, "https://backups.s3.eu-west-1.amazonaws.com/a.rdb"),
            ("http://s3.example:9000/", false, "http://s3.example:9000/backups/a.rdb"),
            ("https://s3.example:9000/", true, "https://backups.s3.example:9000/a.rdb"),
        ] {
            let access = Access {
                endpoint: endpoint.to_owned(),
                region: "eu-west-1".to_owned(),
                credentials: keys(),
                is_virtual_hosted,
                kms_key_id: String::new(),
                has_checksums: true,
            };
            let builder = of("backups", &access, |_| None).expect("it is valid");
            let store = builder.with_http_connector(Offline).build().expect("it is valid");
            let url =
                runtime.block_on(store.signed_url(Method::GET, &"a.rdb".into(), Duration::from_secs(1)));
            assert_eq!(url.expect("it is signed").as_str().split('?').next(), Some(expected));
        }
    }

    #[test]
    fn only_the_source_that_is_asked_for_is_configured() {
        let check = |source: Credentials, expected: &[Key]| {
            let settings = credentials(&source, |name| Some(name.to_owned())).expect("every variable is set");
            assert_eq!(settings.into_iter().map(|it| it.0).collect::<Vec<_>>(), expected);
        };
        check(keys(), &[Key::AccessKeyId, Key::SecretAccessKey]);
        check(
            Credentials::WebIdentity,
            &[Key::WebIdentityTokenFile, Key::RoleArn, Key::RoleSessionName, Key::StsEndpoint],
        );
        check(Credentials::Container, &[Key::ContainerCredentialsRelativeUri]);
        check(Credentials::Instance, &[Key::MetadataEndpoint]);
    }

    #[test]
    fn an_incomplete_source_does_not_fall_back_to_the_instance() {
        for (source, missing) in [
            (Credentials::Keys(Keys::default()), "AWS_ACCESS_KEY_ID"),
            (Credentials::WebIdentity, "AWS_WEB_IDENTITY_TOKEN_FILE"),
            (Credentials::WebIdentity, "AWS_ROLE_ARN"),
            (Credentials::Container, "AWS_CONTAINER_CREDENTIALS_FULL_URI"),
            (Credentials::Container, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
        ] {
            let variable =
                |name: &str| (name != missing && !name.contains("RELATIVE")).then(|| "set".to_owned());
            let error = credentials(&source, variable).expect_err(missing).to_string();
            assert!(error.contains(missing), "{error}");
        }
    }
}
