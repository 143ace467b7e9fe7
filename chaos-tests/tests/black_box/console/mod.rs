//! The web console in Chromium: what people see, at which width, with which rights, how fast, and without the others.
//!
//! [`setup`] starts a cluster with images and accounts of every kind, and has the list of all pages.

mod artifacts;
mod content;
mod cut_off;
mod live;
mod pages;
mod pictures;
mod rights;
mod scans;
mod setup;
mod speed;
mod teams;
