"""The partition leader's side of share groups (KIP-932): acquisition, acknowledgement and delivery state.

Only `components.py` is imported before the first share group request.
"""
