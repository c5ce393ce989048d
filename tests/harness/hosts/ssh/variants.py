"""Configurations as people have them, each of a kind that `ssh -G` alone does not settle.

A variant is a config for the host `t`; braces name values of the test's world, such as {main}, the address of a server.
A block for all hosts follows it, with the port, and the key and known_hosts file unless the variant names its own.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

SAME, ONLY_OPENSSH = "same", "only openssh"

KNOWN = "[{main}]:{port} {main_key}\n[{gate}]:{port} {gate_key}\n[{signed}]:{port} {signed_key}\n"
"""The known_hosts file, unless a variant has its own."""


@dataclass(frozen=True)
class Variant:
    """`connects` is what OpenSSH is known to do, so that no variant passes for a reason that has nothing to do with it.

    `paramiko` is SAME where paramiko's transport does the same; else it refuses, and names OpenSSH as the remedy.
    """

    config: str
    connects: bool = True
    paramiko: str = SAME
    known: str = KNOWN
    name: str = "t"
    environment: Mapping[str, str] = field(default_factory=dict)


_MAIN = "Host t\n HostName {main}\n"
_BEHIND = "Host t\n HostName {main}\n ProxyJump "
_SIGNED = "Host t\n HostName {signed}\n"
_CROWDED = ' IdentityAgent "{home}/my keys/crowded agent"\n'
_NEW = " StrictHostKeyChecking accept-new\n"


def _refused(config: str, known: str = KNOWN) -> Variant:
    return Variant(config, connects=False, known=known)


def _special(config: str, known: str = KNOWN) -> Variant:
    return Variant(config, paramiko=ONLY_OPENSSH, known=known)


VARIANTS: dict[str, Variant] = {
    # --- which host -------------------------------------------------------------------------------------------------
    "plain": Variant(_MAIN),
    "a comment behind the names": Variant("Host here t # the box in rack 4\n HostName {main} # as of May\n"),
    "an Include alone": Variant('Include "{keys}/included"\n'),
    "an Include with a pattern below ~": Variant("Include {home}/*/inc*ded\n"),
    "Match host": Variant("Match host t\n HostName {main}\n"),
    "Match exec": Variant("Match originalhost t exec true\n HostName {main}\n"),
    "Match final": Variant(_MAIN + "Match final host {main}\n IdentityFile {dir}/ecdsa\n"),
    "capitals in the alias": Variant("Host T.CC\n HostName {main}\n", name="T.CC"),
    "%h in HostName": Variant("Host 1\n HostName {net}.%h\n", name="1"),
    "an equals sign": Variant('Host=t\n HostName="{main}"\n'),
    "a user who may not come in": _refused(_MAIN + " User nobody\n"),
    "a user before the name": Variant(_MAIN + " User nobody\n", name="{me}@t"),
    "AddressFamily inet": Variant(_MAIN + " AddressFamily inet\n"),
    "AddressFamily inet6": _refused(_MAIN + " AddressFamily inet6\n"),
    "BindAddress": Variant(_MAIN + " BindAddress {part}.200.7\n"),
    "BindInterface": _special(_MAIN + " BindInterface lo\n"),
    "a name that is none": _refused("Host t\n HostName a..b\n"),
    # --- which key --------------------------------------------------------------------------------------------------
    "a key below ~": Variant(_MAIN + " IdentityFile {home}/right\n"),
    "a key below an environment variable": Variant(
        _MAIN + " IdentityFile ${MYKEYDIR}/right\n", environment={"MYKEYDIR": "{dir}"}
    ),
    "an environment variable that is missing": _refused(_MAIN + " IdentityFile ${MYKEYDIR}/right\n"),
    "an environment variable that is not closed": _refused(_MAIN + " IdentityFile ${MYKEYDIR/right\n"),
    "tokens %n %p %r": Variant(_MAIN + " IdentityFile {dir}/by-%n-%p-%r\n"),
    "tokens %i %u": Variant(_MAIN + " IdentityFile {dir}/uid-%i-%u\n"),
    "%n of a name with a user": Variant(_MAIN + " IdentityFile {dir}/by-%n-%p-%r\n", name="{me}@t"),
    "%k with an alias": Variant(
        _MAIN + " HostKeyAlias aliased\n IdentityFile {dir}/%k\n", known="aliased {main_key}\n"
    ),
    "%d, which is not $HOME": Variant(
        _MAIN + " IdentityFile %d/../{dir}/right\n", environment={"HOME": "/nonexistent"}
    ),
    "%%": Variant(_MAIN + " IdentityFile {dir}/50%%\n"),
    "a token that there is not": _refused(_MAIN + " IdentityFile {dir}/%Z\n"),
    "%C": Variant(_MAIN + " IdentityFile {dir}/%C\n IdentityFile {dir}/right\n", paramiko=ONLY_OPENSSH),
    "a quoted path with a space": Variant(_MAIN + ' IdentityFile "{keys}/right"\n'),
    "an escaped space": Variant(_MAIN + " IdentityFile {dir}/my\\ keys/right\n"),
    "a path in Latin-1": Variant(_MAIN + ' IdentityFile "{dir}/m\xfcller"\n'),
    "a missing path in Latin-1": Variant(_MAIN + ' IdentityFile "{dir}/n\xfcller"\n IdentityFile {dir}/right\n'),
    "a refused key in Latin-1": _refused(_MAIN + ' IdentityFile "{dir}/d\xfcrer"\n'),
    "a missing key before the right one": Variant(_MAIN + " IdentityFile {dir}/gone\n IdentityFile {dir}/right\n"),
    "two keys that are taken": Variant(_MAIN + " IdentityFile {dir}/ecdsa\n IdentityFile {dir}/right\n"),
    "a refused key before the right one": Variant(_MAIN + " IdentityFile {dir}/other\n IdentityFile {dir}/right\n"),
    "a key in PEM": Variant(_MAIN + " IdentityFile {dir}/pem\n"),
    "a key in PEM without its public half": Variant(_MAIN + " IdentityFile {dir}/pem.gone\n"),
    "a key that others may read": _refused(_MAIN + " IdentityFile {dir}/open\n"),
    "a key with a passphrase": _refused(_MAIN + " IdentityFile {dir}/locked\n"),
    "no key": _refused(_MAIN + " IdentityFile none\n"),
    "PubkeyAcceptedAlgorithms": Variant(
        _MAIN + " PubkeyAcceptedAlgorithms ecdsa-sha2-nistp256\n IdentityFile {dir}/right\n IdentityFile {dir}/ecdsa\n"
    ),
    "an RSA key that signs as the host wants": Variant(
        "Host t\n HostName {gate}\n PubkeyAcceptedAlgorithms rsa-sha2-256\n IdentityFile {dir}/pem\n"
    ),
    "an RSA key that may not sign as the host wants": _refused(
        "Host t\n HostName {gate}\n PubkeyAcceptedAlgorithms rsa-sha2-512\n IdentityFile {dir}/pem\n"
    ),
    "PubkeyAuthentication no": _refused(_MAIN + " PubkeyAuthentication no\n"),
    "PreferredAuthentications": _refused(_MAIN + " PreferredAuthentications password\n"),
    # --- agents -----------------------------------------------------------------------------------------------------
    "nine keys in the agent, the named one last": Variant(_MAIN + _CROWDED + " IdentityFile {dir}/right\n"),
    "nine keys in the agent, the right one not named": _refused(_MAIN + _CROWDED + " IdentityFile {dir}/gone\n"),
    "nine keys in the agent, and the right file": _refused(_MAIN + _CROWDED + " IdentityFile {dir}/ecdsa\n"),
    "the agent's key named by its public half": Variant(
        _MAIN + _CROWDED + " IdentityFile {dir}/right.pub\n IdentitiesOnly yes\n"
    ),
    "the agent's key named by a file that is not there": Variant(
        _MAIN + _CROWDED + ' IdentityFile "{keys}/only"\n IdentitiesOnly yes\n'
    ),
    "a public half whose private half is nowhere": _refused(_MAIN + " IdentityFile {dir}/right.pub\n"),
    "IdentitiesOnly leaves the agent's keys out": Variant(
        _MAIN + _CROWDED + " IdentityFile {dir}/ecdsa\n IdentitiesOnly yes\n"
    ),
    "the agent in $VARIABLE": Variant(
        _MAIN + " IdentityAgent $MYAGENT\n IdentityFile {dir}/right.pub\n IdentitiesOnly yes\n",
        environment={"MYAGENT": "{keys}/crowded agent"},
    ),
    "the agent in ${VARIABLE}": Variant(
        _MAIN + ' IdentityAgent "${MYKEYDIR}/crowded agent"\n IdentityFile {dir}/right.pub\n IdentitiesOnly yes\n',
        environment={"MYKEYDIR": "{keys}"},
    ),
    "the agent in SSH_AUTH_SOCK": Variant(
        _MAIN + " IdentityFile {dir}/right.pub\n IdentitiesOnly yes\n",
        environment={"SSH_AUTH_SOCK": "{keys}/crowded agent"},
    ),
    "IdentityAgent none": Variant(
        _MAIN + " IdentityAgent none\n IdentityFile {dir}/gone\n IdentityFile {dir}/ecdsa\n",
        environment={"SSH_AUTH_SOCK": "{keys}/crowded agent"},
    ),
    "an agent that is gone": Variant(_MAIN + " IdentityAgent {dir}/gone\n IdentityFile {dir}/right\n"),
    # --- certificates -----------------------------------------------------------------------------------------------
    "a certificate beside its key": Variant(_SIGNED + " IdentityFile {dir}/id\n"),
    "CertificateFile": Variant(_SIGNED + " IdentityFile {dir}/id2\n CertificateFile {home}/signed2.pub\n"),
    "CertificateFile below an environment variable": Variant(
        _SIGNED + ' IdentityFile {dir}/id2\n CertificateFile "${MYKEYDIR}/signed2.pub"\n',
        environment={"MYKEYDIR": "{dir}"},
    ),
    "a certificate whose key is in the agent": Variant(
        _SIGNED
        + ' IdentityAgent "{keys}/plain agent"\n IdentityFile {dir}/id2.pub\n CertificateFile {dir}/signed2.pub\n'
    ),
    "a certificate in the agent": Variant(
        _SIGNED + ' IdentityAgent "{keys}/certified agent"\n IdentityFile {dir}/gone\n'
    ),
    "a certificate of an ECDSA key": Variant(
        _SIGNED + " IdentityFile {dir}/ecdsa\n CertificateFile {dir}/signed_ecdsa.pub\n"
    ),
    "a certificate of an RSA key": Variant(
        _SIGNED + " IdentityFile {dir}/pem\n CertificateFile {dir}/signed_pem.pub\n"
    ),
    "a certificate for somebody else": _refused(
        _SIGNED + " IdentityFile {dir}/id3\n CertificateFile {dir}/signed3.pub\n"
    ),
    "CertificateFile instead of the one beside": _refused(
        _SIGNED + " IdentityFile {dir}/id\n CertificateFile {dir}/gone\n"
    ),
    # --- which host key ---------------------------------------------------------------------------------------------
    "the bare name for another port": Variant(_MAIN, known="{main} {main_key}\n"),
    "a pattern for the bare name": Variant(_MAIN, known="127.* {main_key}\n"),
    "a pattern with the port": Variant(_MAIN, known="[{part}.*]:{port},elsewhere {main_key}\n"),
    "the bare name, with another type of key": _refused(_MAIN, known="{main} {host_ecdsa}\n"),
    "another key for the name with its port": _refused(_MAIN, known="[{main}]:{port} {other}\n{main} {main_key}\n"),
    "a name that is excluded": _refused(_MAIN, known="![{main}]:{port},[*]:{port} {main_key}\n"),
    "a hashed name": Variant(_MAIN, known="{hashed} {main_key}\n"),
    "an alias in capitals": Variant(
        _MAIN + " HostKeyAlias MyBox\n", known="[MyBox]:{port} {other}\nmYbOX {main_key}\n"
    ),
    "a host key of a later type": Variant(_MAIN, known="[{main}]:{port} {host_rsa}\n"),
    "HostKeyAlgorithms": Variant(
        _MAIN + " HostKeyAlgorithms ecdsa-sha2-nistp256\n", known="[{main}]:{port} {host_ecdsa}\n"
    ),
    "a revoked key": _refused(_MAIN, known=KNOWN + "@revoked * {main_key}\n"),
    "another revoked key": Variant(_MAIN, known=KNOWN + "@revoked * {other}\n"),
    "an unknown key": _refused(_MAIN, known=""),
    "a changed key": _refused(_MAIN, known="[{main}]:{port} {other}\n"),
    "lines that are none": Variant(
        _MAIN,
        known="|1|x|y ssh-ed25519 AAAA\n\n# m\xfcller\n@what * {other}\n* ssh-ed25519 !\n* {other_bad}\n"
        "\t[{main}]:{port}\t{main_key}\tm\xfcller\r\n",
    ),
    "known_hosts with a space in its name": Variant(_MAIN + ' UserKnownHostsFile "{home}/my keys/known hosts"\n'),
    "known_hosts with a space, and another": Variant(
        _MAIN + ' UserKnownHostsFile {dir}/gone "{keys}/known hosts" {dir}/gone2\n'
    ),
    "the second of two known_hosts": Variant(_MAIN + " UserKnownHostsFile {dir}/gone {home}/known_hosts\n"),
    "known_hosts of all users below ~": Variant(
        _MAIN + " UserKnownHostsFile /dev/null\n GlobalKnownHostsFile {home}/known_hosts\n"
    ),
    "known_hosts by a token": Variant(_MAIN + " UserKnownHostsFile {dir}/known_%n %d/../{dir}/known_hosts\n"),
    "accept-new": Variant(_MAIN + _NEW, known="# none\n"),
    "accept-new with HashKnownHosts": Variant(_MAIN + _NEW + " HashKnownHosts yes\n", known=""),
    "accept-new into /dev/null": Variant(_MAIN + _NEW + " UserKnownHostsFile /dev/null\n"),
    "accept-new into no file": _refused(_MAIN + _NEW + " UserKnownHostsFile none\n"),
    "accept-new with a changed key": _refused(_MAIN + _NEW, known="[{main}]:{port} {other}\n"),
    "StrictHostKeyChecking no": Variant(_MAIN + " StrictHostKeyChecking no\n", known=""),
    "StrictHostKeyChecking no with a changed key": _special(
        _MAIN + " StrictHostKeyChecking no\n", known="[{main}]:{port} {other}\n"
    ),
    "NoHostAuthenticationForLocalhost": Variant(_MAIN + " NoHostAuthenticationForLocalhost yes\n", known=""),
    "NoHostAuthenticationForLocalhost with an alias": _refused(
        _MAIN + " NoHostAuthenticationForLocalhost yes\n HostKeyAlias x\n", known=""
    ),
    "@cert-authority": _special(
        _SIGNED + " HostKeyAlias signed.lan\n IdentityFile {dir}/id\n", known="@cert-authority *.lan {ca}\n"
    ),
    "@cert-authority for another name": _refused(
        _SIGNED + " HostKeyAlias other.lan\n IdentityFile {dir}/id\n", known="@cert-authority *.lan {ca}\n"
    ),
    "RevokedHostKeys": _special(_MAIN + " RevokedHostKeys {dir}/other.pub\n"),
    "RevokedHostKeys that revoke it": _refused(_MAIN + " RevokedHostKeys {dir}/main/host_key.pub\n"),
    "KnownHostsCommand": _special(_MAIN + " KnownHostsCommand /bin/cat {dir}/known_by_command\n", known=""),
    "CheckHostIP": _special(_MAIN + " CheckHostIP yes\n"),
    # --- which way --------------------------------------------------------------------------------------------------
    "a jump host by its address": Variant(_BEHIND + "{gate}\n"),
    "a jump host with user and port": Variant(_BEHIND + "{me}@{gate}:{port}\nHost {gate}\n Port 1\n User nobody\n"),
    "a jump host in capitals": Variant(_BEHIND + "BASTION.CC\nHost BASTION.CC\n HostName {gate}\n"),
    "a jump host by tokens": Variant(
        _BEHIND + "%r@jump.%n:{port}\nHost jump.t\n HostName {gate}\n Port 1\n User nobody\n"
    ),
    "a jump host as a URI": Variant(_BEHIND + "ssh://{me}@gate:{port}\nHost gate\n HostName {gate}\n Port 1\n"),
    "two jump hosts": Variant(_BEHIND + "gate,{main}\nHost gate\n HostName {gate}\n"),
    "a jump host behind a jump host": Variant(
        _BEHIND + "second\nHost second\n HostName {main}\n ProxyJump gate\nHost gate\n HostName {gate}\n"
    ),
    "a jump host's own key and alias": Variant(
        _BEHIND + "gate\n IdentityFile {dir}/right\nHost gate\n HostName {gate}\n HostKeyAlias g\n"
        " IdentityFile {dir}/ecdsa\n",
        known=KNOWN.replace("[{gate}]:{port}", "g"),
    ),
    "a jump host's key by its port": Variant(
        _BEHIND
        + "gate:{port}\n IdentityFile {dir}/right\n"
        + "Host gate\n HostName {gate}\n Port 1\n IdentityFile {dir}/by-t-%p-%r\n"
    ),
    "a jump host that nobody knows": _refused(_BEHIND + "{gate}\n", known="[{main}]:{port} {main_key}\n"),
    "a jump host at a wrong port": _refused(_BEHIND + "{gate}:1\n"),
    "a token that ProxyJump has not": _refused(_BEHIND + "%d@{gate}\n"),
    "ProxyJump none": Variant(_BEHIND + "none\nHost *\n ProxyJump {gate}\n"),
    "ProxyCommand": Variant(
        _MAIN + " ProxyCommand ssh -F {dir}/config -W %h:%p %r@gate\nHost gate\n HostName {gate}\n"
    ),
    "ProxyCommand in the shell": Variant(
        _MAIN + ' ProxyCommand ssh -F "${MYKEYDIR}/config" -W [%h]:%p gate\nHost gate\n HostName {gate}\n',
        environment={"MYKEYDIR": "{dir}"},
    ),
    "a token that ProxyCommand has not": _refused(_MAIN + " ProxyCommand ssh -F %d/config -W %h:%p gate\n"),
    "ProxyUseFdpass": _special(_MAIN + " ProxyCommand {python} {dir}/pass_fd.py %h %p\n ProxyUseFdpass yes\n"),
    # --- which algorithms -------------------------------------------------------------------------------------------
    "Ciphers and MACs": Variant(_MAIN + " Ciphers aes256-ctr\n MACs hmac-sha2-512\n"),
    "a key exchange that paramiko has not": _special(_MAIN + " KexAlgorithms sntrup761x25519-sha512@openssh.com\n"),
    "a cipher that paramiko has not": _special(_MAIN + " Ciphers chacha20-poly1305@openssh.com\n"),
    "a cipher that the host has not": _refused(_MAIN + " Ciphers 3des-cbc\n"),
}
