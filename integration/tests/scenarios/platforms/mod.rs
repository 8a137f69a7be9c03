//! nbos among the real programs of a site.

mod sites;
