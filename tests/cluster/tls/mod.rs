//! Real nodes with TLS. `tests/clients/tls.py` adds redis-cli and redis-py.

mod clients;
mod files;
mod peers;
mod reload;
mod settings;
