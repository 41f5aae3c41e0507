"""Single sign-on through OpenID Connect, and the verification of JWTs; see ../DESIGN.md."""
