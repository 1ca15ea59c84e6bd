//! Compactions on full disks, under kills and beyond the memory limit, and last segments that fill a disk.

mod long;
mod site;
