"""The copy of a TLS context trusts and offers what the original does, and no more."""

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving
from web import site  # noqa: F401 - a fixture

ASK = """
import gzip, http.client, os, shutil, ssl
def ask(context, host='127.0.0.1'):
    connection = http.client.HTTPSConnection(host, int(url.split(':')[2][:-1]), context=context)
    try:
        connection.request('GET', '/')
        return gzip.decompress(connection.getresponse().read())
    except ssl.SSLCertVerificationError as error:
        return error.verify_code
    finally:
        connection.close()
"""
CONTEXTS = """
shutil.copy(certificate, 'own.pem')
trusting, usual = ssl.create_default_context(cafile='own.pem'), ssl.create_default_context()
os.remove('own.pem')
given = ssl.create_default_context(cadata=ssl.PEM_cert_to_DER_cert(open(certificate).read()))
careless = ssl._create_unverified_context()
class Own(ssl.SSLContext): pass
own = Own(ssl.PROTOCOL_TLS_CLIENT); own.check_hostname, own.label = False, [1]
"""
CHANGES = """
trusting.maximum_version = ssl.TLSVersion.TLSv1_2
trusting.set_ciphers('AES256-SHA'); trusting.set_ciphers('ECDHE-RSA-AES128-GCM-SHA256')
given.set_alpn_protocols(['http/1.1']); given.set_alpn_protocols(['other']); given.set_alpn_protocols(['http/1.1'])
own.load_verify_locations(certificate); careless.verify_mode = ssl.CERT_REQUIRED
"""


def test_contexts_keep_their_certificates_and_options(site):  # noqa: F811
    look = "[(ask(it), ask(it, 'localhost'), it.verify_mode, +it.options) for it in (trusting, usual, given, careless, own)], own.label"
    check_beside_plain([site, ASK, CONTEXTS, MOVE, look, CHANGES, CRASH, look, MOVE, look])


@pytest.mark.parametrize("code", ["it.load_cert_chain(certificate, key)", "it.load_verify_locations('both.pem')"])
def test_a_private_key_stays_in_its_process(site, code):  # noqa: F811
    with moving() as session:
        session.run(site, "open('both.pem', 'w').write(open(certificate).read() + open(key).read())")
        session.run("import ssl; it = ssl.create_default_context()", code)
        assert session.pinned() == ["it"] and "private key" in session.notices[0]
        assert b"PRIVATE KEY" not in session.manifest.rebuild()[1]


def test_a_context_without_a_hash_works_and_is_pinned():
    with moving() as session:
        session.run(
            "import ssl\nclass Context(ssl.SSLContext): __hash__ = None", "it = Context(ssl.PROTOCOL_TLS_CLIENT); it.set_ciphers('AES')"
        )
        assert session.pinned() == ["it"]
