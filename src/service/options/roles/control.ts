/** Options shared by all commands that use a control store, and parsers for their arguments. */
import * as v from 'valibot'
import { Fault } from '#base/lib/fault.ts'
import type { OptionTable } from '#base/lib/options.ts'
import { addressShape, type MemberAddress } from '#cluster/control/codec/raft-messages.ts'
import { logOptions } from '#service/runtime/output/logging.ts'
import { secretsIn } from '#cluster/net/handshake-codec.ts'
import { loadSecretFile, secretOptions } from '#service/runtime/credentials/secret.ts'
import { tlsOptions } from '#service/runtime/credentials/tls.ts'
import { listenOptions } from '#cluster/net/options.ts'
import { memoryOptions } from '#base/io/memory-guard.ts'
import { memberOptions } from '#cluster/control/server/options.ts'
import { gossipOptions } from '#cluster/gossip/options.ts'

/** The control store to which an operator's command connects without `--control`. */
export const DEFAULT_ADDRESS = '127.0.0.1:8670'

export const controlOptions = {
  control: {
    flag: 'control',
    type: 'text',
    address: 'control',
    value: 'address,...',
    group: 'Control store',
    help: 'Control store: HOST:PORT of one or more members, or etcd://HOST:PORT,...[/NAME] (etcds:// for TLS)',
  },
  controlCachePath: {
    flag: 'control-cache-dir',
    type: 'text',
    value: 'dir',
    group: 'Control store',
    help: "Cache of the control store's members and API keys, and a gateway's served head and its state in its group (default: $STATE_DIRECTORY or ~/.local/state/drover)",
  },
  etcdCaPath: {
    flag: 'etcd-ca',
    type: 'text',
    value: 'file',
    group: 'etcd',
    help: "CA certificates for etcds://, in PEM (default: the system's)",
  },
  etcdCertPath: {
    flag: 'etcd-cert',
    type: 'text',
    value: 'file',
    group: 'etcd',
    help: 'Client certificate for etcd, in PEM. A user comes from ETCDCTL_USER and ETCDCTL_PASSWORD',
  },
  etcdKeyPath: {
    flag: 'etcd-key',
    type: 'text',
    value: 'file',
    group: 'etcd',
    help: 'Private key of --etcd-cert, in PEM',
  },
} as const satisfies OptionTable

/** Creates the `options/control` Fault for an invalid option or operand. */
export function controlOptionError(message: string): Fault {
  return new Fault('options/control', message)
}

/**
 * Parses a positive decimal integer of at most 15 digits.
 *
 * @throws Fault options/control
 */
export function parsePositiveInteger(text: string | undefined): number {
  if (!/^[1-9]\d{0,14}$/.test(text ?? '')) throw controlOptionError(`"${text}" is not a positive integer`)
  return Number(text)
}

/**
 * Validates an address of the form `HOST:PORT` or `unix:PATH`, and returns it unchanged.
 *
 * @throws Fault options/control
 */
export function parseAddress(text: string): string {
  if (!v.is(addressShape, text) || Number(/:(\d+)$/.exec(text)?.[1]) > 65_535)
    throw controlOptionError(`invalid address "${text}": expected HOST:PORT or unix:PATH`)
  return text
}

/**
 * Parses a control store member written as `ID=HOST:PORT`.
 *
 * @throws Fault options/control
 */
export function parseMember(text: string): MemberAddress {
  const [, id, address] = /^([^=]*)=(.*)$/.exec(text) ?? []
  if (address === undefined) throw controlOptionError(`invalid member "${text}": expected ID=HOST:PORT`)
  return { id: parsePositiveInteger(id), address: parseAddress(address) }
}

/**
 * Validates the name of a gateway group, and returns it unchanged.
 *
 * @throws Fault options/control
 */
export function parseGroupName(text: string): string {
  if (!/^[\w.-]{1,64}$/.test(text))
    throw controlOptionError('--group must consist of 1 to 64 letters, digits, dots, dashes or underscores')
  return text
}

/**
 * Reads the token of the control store's HTTP port, or returns undefined if there is no path.
 *
 * @throws Fault options/secret, options/control
 */
export function loadControlToken(path: string | undefined, secret: string | undefined): string | undefined {
  return loadSecretFile('control-token-file', path, (token) => {
    if (secret !== undefined && secretsIn(secret).includes(token))
      throw controlOptionError(
        'the token in --control-token-file must differ from the cluster secret, because it is sent over plain HTTP',
      )
  })
}

/** The options that every process needs: for the cluster's secret, for TLS and for its log. */
export const runtimeOptions = { ...secretOptions, ...tlsOptions, ...logOptions }

/** All options of `drover control serve`. */
export const controlCommandOptions = {
  ...memberOptions,
  ...listenOptions("this member's address in --control-initial-cluster, or 127.0.0.1:8670"),
  ...gossipOptions,
  ...memoryOptions,
  ...runtimeOptions,
}

/** Options of the commands that connect to a control store. */
export const clientOptions = {
  ...controlOptions,
  control: { ...controlOptions.control, default: DEFAULT_ADDRESS },
  ...secretOptions,
  ...tlsOptions,
}
