//! A server with the API of S3: MinIO or SeaweedFS.

use std::{
    fmt::Display,
    fs,
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use rustix::process::Signal;

use super::server::{ServerProcess, free_address, on_path};
use crate::eventually;

/// An S3 server with one bucket. The program is `$OTTLA_SEAWEEDFS` if that is set, or else `$OTTLA_MINIO`, or `minio` on `PATH`.
#[derive(Debug)]
pub struct S3Server {
    process: ServerProcess,
    /// The other ports of SeaweedFS. Its data remembers them.
    ports: [u16; 7],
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
        let mut server = Self {
            process: ServerProcess::new("s3", Signal::KILL),
            ports: [(); _].map(|()| free_address().port()),
        };
        fs::create_dir_all(server.bucket_directory()).expect("a directory");
        server.start_again();
        server
    }

    /// Where it listens. A restart does not change that.
    pub fn address(&self) -> SocketAddr {
        self.process.address
    }

    /// Where MinIO keeps the objects of the bucket.
    pub fn bucket_directory(&self) -> PathBuf {
        self.process.path().join("data").join(Self::BUCKET)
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
    pub fn variables_at(address: impl Display) -> Vec<(String, String)> {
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
        match std::env::var_os("OTTLA_SEAWEEDFS") {
            Some(program) => self.start_seaweedfs(Path::new(&program)),
            None => self.start_minio(),
        }
    }

    fn start_seaweedfs(&mut self, program: &Path) {
        let address = self.address();
        let directory = self.process.path().to_owned();
        let mut server = Command::new(program);
        server.env_clear().env("HOME", &directory).current_dir(&directory).arg("server");
        server.envs([("AWS_ACCESS_KEY_ID", Self::KEY_ID), ("AWS_SECRET_ACCESS_KEY", Self::SECRET)]);
        server.args([
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
            "-dir=data",
            "-s3",
            "-s3.port.iceberg=0",
            "-master.telemetry=false",
        ]);
        server.args([
            "-master.raftHashicorp",
            "-volume.max=100",
            "-master.volumeSizeLimitMB=256",
            &format!("-s3.port={}", address.port()),
        ]);
        let names = [
            "master.port",
            "master.port.grpc",
            "volume.port",
            "volume.port.grpc",
            "filer.port",
            "filer.port.grpc",
            "s3.port.grpc",
        ];
        server.args(names.iter().zip(self.ports).map(|(name, port)| format!("-{name}={port}")));
        self.process.start(&mut server, |_| is_healthy(address, "/healthz").unwrap_or(false));
        // The filer makes a bucket of each directory below `/buckets`. The first upload then waits for its volumes.
        let filer = SocketAddr::new(address.ip(), self.ports[4]);
        let create = format!("PUT /buckets/{}/ready HTTP/1.0\r\nContent-Length: 1\r\n\r\nx", Self::BUCKET);
        let mut upload = Command::new("curl");
        upload.env_clear().args([
            "-sf",
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
            "-H",
            "x-amz-content-sha256: UNSIGNED-PAYLOAD",
            "-XPUT",
            "-dx",
        ]);
        upload.args([
            format!("-u{}:{}", Self::KEY_ID, Self::SECRET),
            format!("http://{address}/{}/ready", Self::BUCKET),
        ]);
        let is_ready =
            || is_answered(filer, &create).unwrap_or(false) && upload.status().expect("curl").success();
        assert!(eventually(is_ready), "SeaweedFS stores nothing:\n{}", self.log());
    }

    fn start_minio(&mut self) {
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
        self.process.start(&mut minio, |_| is_healthy(address, "/minio/health/cluster").unwrap_or(false));
    }
}

fn is_healthy(address: SocketAddr, path: &str) -> io::Result<bool> {
    is_answered(address, &format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n"))
}

/// Whether an HTTP request succeeds.
fn is_answered(address: SocketAddr, request: &str) -> io::Result<bool> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    stream.write_all(request.as_bytes())?;
    let mut status = [0; 12];
    stream.read_exact(&mut status)?;
    Ok(status[9] == b'2')
}
