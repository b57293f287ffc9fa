"""An aiosmtpd server for the tests. It prints each message, parsed, as a line of JSON.

Usage: smtp_server.py PORT none|starttls|tls DIRECTORY

With encryption it needs DIRECTORY/tls.crt and tls.key, and accepts the user "shop" with the
password "secret". It has no mailbox "unknown@example.com", and answers the first message to
"busy@example.com" with a temporary error. It runs until its standard input is closed.
"""

import email
import email.policy
import json
import logging
import ssl
import sys

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword, Session


class Handler:
    def __init__(self) -> None:
        self.has_deferred = False

    async def handle_RCPT(
        self, server: SMTP, session: Session, envelope: Envelope, address: str, options: list[str]
    ) -> str:
        if address == "unknown@example.com":
            return "550 5.1.1 No such user"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server: SMTP, session: Session, envelope: Envelope) -> str:
        message = email.message_from_bytes(
            envelope.original_content or b"", policy=email.policy.default
        )
        defers = envelope.rcpt_tos == ["busy@example.com"] and not self.has_deferred
        self.has_deferred |= defers
        parsed = {
            "recipients": envelope.rcpt_tos,
            "headers": {name.lower(): str(value) for name, value in message.items()},
            "text": message.get_content().replace("\r\n", "\n"),
            "deferred": defers,
        }
        print(json.dumps(parsed), flush=True)
        return "451 4.3.0 Try again later" if defers else "250 OK"


def authenticate(
    server: SMTP, session: Session, envelope: Envelope, mechanism: str, login: LoginPassword
) -> AuthResult:
    return AuthResult(success=login == (b"shop", b"secret"), handled=False)


def main() -> None:
    port, security, directory = sys.argv[1:]
    # The tests fail handshakes on purpose.
    logging.getLogger("mail.log").disabled = True
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    if security != "none":
        context.load_cert_chain(f"{directory}/tls.crt", f"{directory}/tls.key")
    controller = Controller(
        Handler(),
        hostname="127.0.0.1",
        port=int(port),
        server_hostname="localhost",
        ready_timeout=60,
        ssl_context=context if security == "tls" else None,
        tls_context=context if security == "starttls" else None,
        require_starttls=security == "starttls",
        auth_required=security == "starttls",
        auth_require_tls=security != "tls",
        authenticator=authenticate,
    )
    controller.start()
    print("ready", flush=True)
    sys.stdin.read()


if __name__ == "__main__":
    main()
