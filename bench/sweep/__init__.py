"""The sweep over every write command."""
