//! Logins, secrets, limits, and users who do not trust each other.

mod bad_input;
mod guards;
mod isolation;
mod limits;
mod links;
mod logins;
mod own_tokens;
mod secrets;
mod terminals;
mod tokens;
mod users;
mod worst_cell;
