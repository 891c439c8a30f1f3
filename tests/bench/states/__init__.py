"""The kinds of state that growth.py enlarges, and how it measures them."""
