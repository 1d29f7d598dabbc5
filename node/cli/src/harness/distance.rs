//! A relay that delays the bytes between nodes, as the distance between zones does.

use std::{io, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep_until},
};

/// The bytes that are read at a time, and the number of such pieces under way in one direction.
const PIECE_BYTES: usize = 64 << 10;
const PIECES_MAX: usize = 1_024;

/// Relays each connection to `target`, with this round trip time.
pub(super) async fn relay(listener: TcpListener, target: String, round_trip: Duration) {
    let mut directions = JoinSet::new();
    while let Ok((near, _)) = listener.accept().await {
        let Ok(far) = TcpStream::connect(&target).await else { continue };
        let _ = (near.set_nodelay(true), far.set_nodelay(true));
        let (near, far) = (near.into_split(), far.into_split());
        directions.spawn(delay(near.0, far.1, round_trip / 2));
        directions.spawn(delay(far.0, near.1, round_trip / 2));
    }
}

async fn delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, time: Duration) -> io::Result<()> {
    let (pieces, mut under_way) = mpsc::channel(PIECES_MAX);
    let read = async move {
        let mut buffer = vec![0; PIECE_BYTES];
        while let count @ 1.. = from.read(&mut buffer).await?
            && pieces.send((Instant::now() + time, buffer[..count].to_vec())).await.is_ok()
        {}
        Ok(())
    };
    let write = async move {
        while let Some((due, piece)) = under_way.recv().await {
            sleep_until(due).await;
            to.write_all(&piece).await?;
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(drop)
}
