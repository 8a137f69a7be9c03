//! JupyterLab, its extensions, and Jupyter's other programs.

mod kernelspec;
mod lab;
mod missed_outputs;
pub(crate) mod pages;
pub(crate) mod proxy;
pub(crate) mod servers;
mod slow_reader;
mod suites;
