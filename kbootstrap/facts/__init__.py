"""Host facts, gathered as typed values in one batched round trip."""
