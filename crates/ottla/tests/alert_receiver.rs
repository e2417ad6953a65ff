//! Takes the alerts and the heartbeats of brokers.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread::{self, JoinHandle},
};

use serde_json::Value;

pub struct Receiver {
    address: String,
    pub log: Arc<Mutex<Log>>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
pub struct Log {
    /// The state, the code and the subjects of each alert, by message.
    messages: Vec<String>,
    /// The whole text of the last message.
    pub last_text: String,
    pub heartbeats: usize,
    /// While this is set, the receiver answers each message with status 404 and this body.
    pub refusal: Option<&'static str>,
    /// While this is set, the receiver keeps each connection here, and does not answer.
    pub hanging: Option<Vec<TcpStream>>,
    has_ended: bool,
}

impl Receiver {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let log = Arc::<Mutex<Log>>::default();
        let address = listener.local_addr().unwrap().to_string();
        let shared = log.clone();
        let thread = thread::spawn(move || {
            for stream in listener.incoming() {
                let mut log = shared.lock().unwrap();
                match &mut *log {
                    Log { has_ended: true, .. } => return,
                    Log { hanging: Some(open), .. } => open.push(stream.unwrap()),
                    log => drop(log.answer(stream.unwrap())),
                }
            }
        });
        Self { address, log, thread: Some(thread) }
    }

    /// The settings that name its URLs.
    pub fn settings(&self) -> [String; 2] {
        ["alert.url", "alert.heartbeat.url"].map(|it| format!("{it}=http://{}/secret", self.address))
    }

    /// The messages since the last call.
    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.log.lock().unwrap().messages)
    }
}

impl Log {
    /// Fails if the broker has stopped in the middle of its request.
    fn answer(&mut self, stream: TcpStream) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while stream.read_line(&mut head)? > 2 {}
        match head.lines().find_map(|it| it.strip_prefix("content-length: ")) {
            None => self.heartbeats += usize::from(!head.is_empty()),
            Some(len) => {
                let mut body = vec![0; len.parse().unwrap()];
                stream.read_exact(&mut body)?;
                let body: Value = serde_json::from_slice(&body).unwrap();
                if let Some(why) = self.refusal {
                    let response = format!("HTTP/1.1 404 X\r\ncontent-length: {}\r\n\r\n{why}", why.len());
                    return stream.get_mut().write_all(response.as_bytes());
                }
                self.last_text = body["text"].as_str().unwrap().into();
                let line = |it: &Value| {
                    let subjects = it["cases"].as_array().unwrap().iter().map(|case| &case["subject"]);
                    let words = [&it["state"], &it["code"]].into_iter().chain(subjects);
                    Vec::from_iter(words.filter_map(Value::as_str)).join(" ").trim().to_owned()
                };
                self.messages
                    .push(Vec::from_iter(body["alerts"].as_array().unwrap().iter().map(line)).join(", "));
            }
        }
        stream.get_mut().write_all(b"HTTP/1.1 204 X\r\n\r\n")
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.log.lock().unwrap().has_ended = true;
        drop(TcpStream::connect(&self.address));
        self.thread.take().map(JoinHandle::join);
    }
}
