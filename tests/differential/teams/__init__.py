"""Three users with changing permissions on the same names, through all protocols. See run.py."""
