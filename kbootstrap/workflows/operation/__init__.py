"""What all operations share: their requests and proposals, the records on the hosts, and admission."""
