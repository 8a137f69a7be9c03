//! The manual's links, examples and instructions.

mod admin_pages;
mod guide;
mod lab;
mod pages;
mod protocol_page;
mod readme;
