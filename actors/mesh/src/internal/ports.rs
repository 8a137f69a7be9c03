//! Ports that the system chooses now, for a server that listens later.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};

use parking_lot::Mutex;
use tokio::net::TcpSocket;

/// The oldest reservation ends beyond this number, because each takes a file descriptor.
const KEPT: usize = 128;

/// The system gives the returned address to nobody else while this process lives. A server of any process can listen there,
/// also again after a crash, if it sets `SO_REUSEADDR` as the standard library does.
pub fn reserve_port(ip: IpAddr) -> io::Result<SocketAddr> {
    // Linux passes over a bound port when it chooses one, but lets a socket that does not listen share it.
    static RESERVED: Mutex<VecDeque<TcpSocket>> = Mutex::new(VecDeque::new());
    let socket = if ip.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
    socket.set_reuseaddr(true)?;
    socket.bind(SocketAddr::new(ip, 0))?;
    let address = socket.local_addr()?;
    let mut reserved = RESERVED.lock();
    reserved.push_front(socket);
    reserved.truncate(KEPT);
    Ok(address)
}
