//! A closed loop in which every client sends the same commands to one node: a script, a transaction or a PUBLISH.
//!
//! The commands are sent in one write and count as one request. Any error ends the run, so that no rate includes them.

use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};

use crate::cluster::read_value;
use crate::connection::{Outcome, ReplyScanner};
use crate::options::Options;
use crate::request::encode;

const READ_BYTES: usize = 1 << 18;
/// How long the node may stay silent, or refuse to take a request.
const SILENCE_MAX: Duration = Duration::from_secs(30);

struct Client {
    stream: TcpStream,
    replies: ReplyScanner,
    /// Replies that the request in flight still lacks.
    reply_count_due: usize,
}

/// Runs the load, and returns its figures as JSON.
///
/// # Errors
/// A connection broke, a reply was an error or a null, or the node fell silent.
pub fn run(options: &Options) -> io::Result<String> {
    let epoll = epoll::create(CreateFlags::CLOEXEC)?;
    let connect = |index: usize| {
        let stream = TcpStream::connect((options.host.as_str(), options.port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(SILENCE_MAX))?;
        stream.set_write_timeout(Some(SILENCE_MAX))?;
        epoll::add(&epoll, &stream, EventData::new_u64(index as u64), EventFlags::IN)?;
        io::Result::Ok(Client { stream, replies: ReplyScanner::default(), reply_count_due: 0 })
    };
    let mut clients = (0..options.clients + options.subscribers).map(connect).collect::<io::Result<Vec<_>>>()?;
    let message_bytes = subscribe(&clients[options.clients..], &options.commands[0])?;
    let request: Vec<u8> = options.commands.iter().flat_map(|words| encode(words)).collect();
    let send = |client: &mut Client| {
        client.reply_count_due = options.commands.len();
        client.stream.write_all(&request)
    };

    let start = Instant::now();
    let mut buffer = vec![0; READ_BYTES];
    let mut events = Vec::with_capacity(clients.len());
    let mut request_count = 0u64;
    let mut delivered_bytes = 0;
    let silence_max = Timespec { tv_sec: SILENCE_MAX.as_secs() as i64, tv_nsec: 0 };
    clients[..options.clients].iter_mut().try_for_each(send)?;
    while start.elapsed() < options.duration {
        if epoll::wait(&epoll, rustix::buffer::spare_capacity(&mut events), Some(&silence_max))? == 0 {
            return Err(io::Error::other(format!("no reply for {SILENCE_MAX:?}")));
        }
        for index in events.drain(..).map(|event| event.data.u64() as usize) {
            let client = &mut clients[index];
            match client.stream.read(&mut buffer)? {
                0 => return Err(io::Error::new(ErrorKind::UnexpectedEof, "the node closed a connection")),
                // All messages have the same size. Parsing them would make this program the bottleneck.
                count if index >= options.clients => delivered_bytes += count,
                count if client.completes(&buffer[..count])? => {
                    request_count += 1;
                    send(client)?;
                }
                _ => (),
            }
        }
    }
    let seconds = start.elapsed().as_secs_f64();
    let message_count = delivered_bytes / message_bytes;
    Ok(format!(
        r#"{{"seconds":{seconds:.3},"requests":{request_count},"rps":{:.1},"messages":{message_count}}}"#,
        request_count as f64 / seconds
    ))
}

impl Client {
    /// Whether these bytes hold the end of the request's last reply.
    fn completes(&mut self, bytes: &[u8]) -> io::Result<bool> {
        self.replies.scan(bytes, |outcome| match (outcome, self.reply_count_due) {
            (Outcome::Done, 1..) => {
                self.reply_count_due -= 1;
                Ok(())
            }
            (outcome, _) => Err(io::Error::other(format!("unexpected reply: {outcome:?}"))),
        })?;
        Ok(self.reply_count_due == 0)
    }
}

/// Subscribes to the channel of `publish`, and returns the size of the message that it causes.
fn subscribe(subscribers: &[Client], publish: &[String]) -> io::Result<usize> {
    for mut stream in subscribers.iter().map(|subscriber| &subscriber.stream) {
        stream.write_all(&encode(&["SUBSCRIBE", &publish[1]]))?;
        read_value(&mut BufReader::new(stream))?;
    }
    Ok(encode(&[&["message".to_owned()], &publish[1..]].concat()).len())
}
