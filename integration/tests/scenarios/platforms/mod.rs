//! nbos among the real programs of a site.

pub(crate) mod sites;
