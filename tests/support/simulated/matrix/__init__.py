"""Operations that meet each other, a lost host or the wrong inventory."""
