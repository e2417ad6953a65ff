//! MinIO, a server with the API of S3.

use std::{
    fs,
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use rustix::process::Signal;

use super::process::{Process, on_path};

/// An S3 server with one bucket. The program is `$OTTLA_MINIO`, or `minio` on `PATH`.
#[derive(Debug)]
pub struct S3Server {
    process: Process,
}

impl S3Server {
    /// The name of the bucket.
    pub const BUCKET: &str = "ottla";
    /// The id of the access key.
    pub const KEY_ID: &str = "key-for-tests";
    /// The secret of the access key.
    pub const SECRET: &str = "secret-for-tests";

    /// Starts a server with an empty bucket.
    pub fn start() -> Self {
        let mut server = Self { process: Process::new("minio", Signal::KILL) };
        fs::create_dir_all(server.process.path().join("data").join(Self::BUCKET)).expect("a directory");
        server.start_again();
        server
    }

    /// Where it listens. A restart does not change that.
    pub fn address(&self) -> SocketAddr {
        self.process.address
    }

    /// A URL `s3://BUCKET/PREFIX` with a prefix that nobody has used.
    pub fn new_url(&self) -> String {
        static CREATED: AtomicU32 = AtomicU32::new(0);
        format!("s3://{}/test-{}", Self::BUCKET, CREATED.fetch_add(1, Ordering::Relaxed))
    }

    /// AWS's environment variables with the endpoint and the key.
    pub fn variables(&self) -> Vec<(String, String)> {
        Self::variables_at(self.address())
    }

    /// The same for the address of a proxy.
    pub fn variables_at(address: SocketAddr) -> Vec<(String, String)> {
        let endpoint = format!("http://{address}");
        let variables = [
            ("AWS_ENDPOINT_URL", &*endpoint),
            ("AWS_ACCESS_KEY_ID", Self::KEY_ID),
            ("AWS_SECRET_ACCESS_KEY", Self::SECRET),
            ("AWS_REGION", "us-east-1"),
        ];
        variables.map(|(name, value)| (name.into(), value.into())).into()
    }

    /// The server's log so far.
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// Ends the server at once.
    pub fn kill(&mut self) {
        self.process.end(Signal::KILL);
    }

    /// Starts the server after [`kill`](Self::kill).
    pub fn start_again(&mut self) {
        let program = std::env::var_os("OTTLA_MINIO").map(Into::into).or_else(|| on_path("minio"));
        let mut minio = Command::new(program.expect("MinIO is missing: run .ci/check-cluster"));
        let address = self.address();
        minio.env_clear().env("HOME", self.process.path()).envs([
            ("MINIO_ROOT_USER", Self::KEY_ID),
            ("MINIO_ROOT_PASSWORD", Self::SECRET),
            ("MINIO_UPDATE", "off"),
            ("MINIO_BROWSER", "off"),
            ("MINIO_CALLHOME_ENABLE", "off"),
            // It then reserves less memory.
            ("MINIO_CI_CD", "on"),
        ]);
        minio.args(["server", "--quiet", "--address", &address.to_string()]);
        minio.arg(self.process.path().join("data"));
        self.process.start(&mut minio, |_| is_healthy(address).unwrap_or(false));
    }
}

fn is_healthy(address: SocketAddr) -> io::Result<bool> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    stream.write_all(format!("GET /minio/health/cluster HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
    let mut status = [0; 12];
    stream.read_exact(&mut status)?;
    Ok(status.ends_with(b" 200"))
}
