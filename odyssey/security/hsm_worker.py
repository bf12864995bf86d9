# SPDX-License-Identifier: AGPL-3.0-or-later
"""One use of a PKCS#11 token, as a program that `hsm.py` starts: JSON on standard input, JSON on standard output."""

from __future__ import annotations

import json
import os
import secrets
import signal
import sys
from collections.abc import Mapping
from typing import Any

Json = Mapping[str, Any]
SHA256_INFO = "3031300d060960864801650304020105000420"
"""What stands before a digest in an RSA signature (RFC 8017, 9.2); not every card hashes by itself."""


class Unusable(Exception):
    """The token or its key is not as it has to be."""


def main() -> None:
    """Answer with `result`, `error` or `wrongPin`, within the seconds that the argument gives. Bytes go in hex."""
    signal.setitimer(signal.ITIMER_REAL, float(sys.argv[1]))  # whoever started it may be killed first
    with os.fdopen(os.dup(1), "w") as answers:
        os.dup2(2, 1)  # some libraries print
        json.dump(_answer(json.load(sys.stdin)), answers)


def _answer(request: Json) -> Json:
    try:
        import pkcs11
    except ImportError:
        return {"error": "the extra pkcs11 is not installed: pip install 'odyssey-sdmi[pkcs11]'"}
    digest = request.get("digest")
    try:
        if request.get("list"):
            return {"result": [found for token in _tokens(request) for found in _certificates(token)]}
        with _token(request).open(rw=digest is None, user_pin=request["pin"]) as session:
            return {"result": _use(session, request["attributes"], digest).hex()}
    except (pkcs11.PinIncorrect, pkcs11.PinInvalid, pkcs11.PinLenRange):
        return {"wrongPin": True}
    except Unusable as error:
        return {"error": str(error)}
    except (pkcs11.PKCS11Error, RuntimeError) as error:
        return {"error": f"{request['module']} says {error!r}; may this user reach library and device?"}


def _tokens(request: Json) -> list[Any]:
    from pkcs11 import TokenFlag, lib

    def meant(token: Any) -> bool:
        serial = token.serial.decode(errors="replace")
        told = {"token": token.label, "serial": serial, "manufacturer": token.manufacturer_id, "model": token.model}
        return all(request["attributes"].get(name, value) == value for name, value in told.items())

    return list(filter(meant, lib(request["module"]).get_tokens(token_flags=TokenFlag.TOKEN_INITIALIZED)))


def _certificates(token: Any) -> list[tuple[str, str, str, str]]:
    """Label and serial of the token, with id and DER of each certificate."""
    from pkcs11 import Attribute, ObjectClass

    with token.open() as session:
        found = list(session.get_objects({Attribute.CLASS: ObjectClass.CERTIFICATE}))
        serial = token.serial.decode(errors="replace")
        return [(token.label, serial, one[Attribute.ID].hex(), one[Attribute.VALUE].hex()) for one in found]


def _token(request: Json) -> Any:
    """The one token that is meant, if the PIN may be tried on it."""
    from pkcs11 import TokenFlag

    found = _tokens(request)
    if len(found) != 1:
        raise Unusable("several tokens match; add serial= to the URI" if found else "it is not there; plug it in")
    if found[0].flags & (TokenFlag.USER_PIN_FINAL_TRY | TokenFlag.USER_PIN_LOCKED):
        raise Unusable("it is locked, or one more wrong PIN would lock it; log in with the tool of its maker")
    if found[0].flags & TokenFlag.USER_PIN_COUNT_LOW and not request["insist"]:
        raise Unusable("it was given a wrong PIN, so odysseyd risks no other; `odysseyctl ca check` logs in again")
    return found[0]


def _use(session: Any, attributes: Mapping[str, str], digest: str | None) -> bytes:
    from pkcs11 import Attribute, KeyType, Mechanism, MechanismFlag, ObjectClass
    from pkcs11.util.ec import encode_ec_public_key, encode_ecdsa_signature, encode_named_curve_parameters

    label, key_id = attributes.get("object"), bytes.fromhex(attributes.get("id", ""))
    wanted = {Attribute.CLASS: ObjectClass.PRIVATE_KEY, Attribute.LABEL: label, Attribute.ID: key_id}
    keys = list(session.get_objects({name: value for name, value in wanted.items() if value}))
    if digest is not None:
        if len(keys) != 1:
            raise Unusable(f"the token has {len(keys)} private keys of that name; the URI must name one")
        if keys[0].key_type == KeyType.RSA:
            return bytes(keys[0].sign(bytes.fromhex(SHA256_INFO + digest), mechanism=Mechanism.RSA_PKCS))
        return encode_ecdsa_signature(keys[0].sign(bytes.fromhex(digest), mechanism=Mechanism.ECDSA))
    if keys:
        raise Unusable("the token has a key of that name already; a new CA needs another object= or id=")
    curve = {Attribute.EC_PARAMS: encode_named_curve_parameters("secp256r1")}
    public, _ = session.create_domain_parameters(KeyType.EC, curve, local=True).generate_keypair(
        store=True, label=label, id=key_id or secrets.token_bytes(8),
        capabilities=MechanismFlag.SIGN | MechanismFlag.VERIFY,
        private_template={Attribute.SENSITIVE: True, Attribute.EXTRACTABLE: False},
    )  # fmt: skip
    return encode_ec_public_key(public)


if __name__ == "__main__":
    main()
