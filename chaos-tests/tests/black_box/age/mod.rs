//! A cluster is as right and as fast after years as on its first day.

mod history;
mod machines;
mod years;
