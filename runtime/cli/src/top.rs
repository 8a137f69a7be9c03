//! The live view of `nbos top`. `screen` decides what a key does, `rows` and `draw` show it, and this file talks to terminal and cluster.

mod draw;
mod rows;
mod screen;

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::Context;
use futures_util::future::{BoxFuture, FutureExt, pending};
use nbos_protocol::internal::ErrorCode;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event};
use tokio::sync::mpsc;

use self::screen::{Action, Data, List, Screen, Step};
use crate::client::Client;
use crate::command::describe;
use crate::command::logs::Filter;
use crate::show::{Holders, understood};
use crate::stop::Stop;

/// The pause between two questions, unless the gateway asks for a longer one.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const LOG_LINES: usize = 300;
const WAITING_KEYS: usize = 64;

pub(crate) async fn run(client: Client) -> anyhow::Result<()> {
    if !std::io::stdout().is_terminal() {
        let why = "`nbos top` needs a terminal; scripts can read `nbos status --json`";
        return Err(ErrorCode::BadCommandLine.refusal(why).into());
    }
    // A wrong address or token is an error like that of any command.
    let mut screen = Screen::new(look(&client, List::Hosts, None).await?);
    // One host is one row, which says little.
    if matches!(&screen.data.overview.hosts[..], [host] if !host.gpus.is_empty()) {
        screen.list = List::Gpus;
    }
    let mut terminal = ratatui::try_init().context("cannot use the terminal")?;
    let outcome = watch(&client, screen, &mut terminal).await;
    ratatui::restore();
    outcome
}

async fn watch(client: &Client, mut screen: Screen, terminal: &mut DefaultTerminal) -> anyhow::Result<()> {
    let (_handle, stop) = Stop::on_signals()?;
    let (pressed, mut events) = mpsc::channel(WAITING_KEYS);
    std::thread::spawn(move || while event::read().is_ok_and(|event| pressed.blocking_send(event).is_ok()) {});
    let look_after = |screen: &Screen, pause| {
        let (list, log) = (screen.list, screen.log.clone());
        tokio::time::sleep(pause)
            .then(move |()| look(client, list, log))
            .boxed()
    };
    let mut looking = look_after(&screen, LOOK_EVERY);
    let mut acting: BoxFuture<'_, String> = pending().boxed();
    loop {
        terminal.draw(|frame| draw::draw(frame, &screen))?;
        tokio::select! {
            event = events.recv() => match event {
                Some(Event::Key(key)) => match screen.step(key) {
                    Step::Nothing => {}
                    Step::Look => looking = look_after(&screen, Duration::ZERO),
                    Step::Act(action) => acting = act(client, action).boxed(),
                    Step::Quit => return Ok(()),
                },
                Some(_) => {}
                None => return Ok(()),
            },
            data = &mut looking => {
                screen.learn(data.map_err(|error| describe(&error)));
                looking = look_after(&screen, LOOK_EVERY.max(Duration::from_millis(screen.data.overview.fresh_for_ms)));
            }
            outcome = &mut acting => {
                (screen.message, acting) = (outcome, pending().boxed());
                looking = look_after(&screen, Duration::ZERO);
            }
            () = stop.wait() => return Ok(()),
        }
    }
}

/// Asks only for what is shown, because the tree of a large cluster is work for its nodes.
async fn look(client: &Client, list: List, log: Option<Filter>) -> anyhow::Result<Data> {
    let overview = client.admin("overview").await?;
    let mut data = Data {
        holders: Holders::of(&overview["hosts"]),
        is_partial: overview["partial"] == true,
        overview: understood(overview)?,
        ..Data::default()
    };
    match log {
        Some(filter) => data.log = filter.read(client, 0, LOG_LINES).await?,
        None if list == List::Tree && !data.is_partial => data.tree = Some(client.tree().await?),
        None => {}
    }
    Ok(data)
}

/// Gives the line that says how it went.
async fn act(client: &Client, action: Action) -> String {
    let done = match &action {
        Action::Drain(host) => client.drain(host).await.map(drop),
        Action::EndDrain(host) => client.undo_drain(host).await.map(drop),
        Action::HandOver(kernel) => client.handover(kernel, None).await.map(drop),
        Action::Interrupt(kernel, _) => client.interrupt(kernel).await,
        Action::Restart(path) => client.restart_path(path).await,
    };
    done.map_or_else(|error| describe(&error.into()), |()| format!("Done: {action}"))
}
