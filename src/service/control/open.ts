/**
 * Opens the control store given by `--control`. This is the only module that depends on whether the backend
 * is the built-in Raft store or etcd.
 */
import { createHash, createPrivateKey, X509Certificate } from 'node:crypto'
import { unlinkSync } from 'node:fs'
import { homedir, hostname } from 'node:os'
import { join } from 'node:path'
import * as v from 'valibot'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { resolveSecret, type SecretSettings } from '#service/runtime/credentials/secret.ts'
import { readPem, type TlsSettings, transportFor } from '#service/runtime/credentials/tls.ts'
import { type ControlClient, openControlClient } from '#cluster/control/client/client.ts'
import { type EtcdUser, withUser } from '#cluster/control/etcd/authentication.ts'
import type { EtcdGateway } from '#cluster/control/etcd-gateway.ts'
import { openEtcdControl } from '#cluster/control/etcd/client.ts'
import type { KnownMembers } from '#cluster/control/client/discovery.ts'
import { messageOf } from '#base/lib/fault.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createEtcdGateway } from '#cluster/control/etcd/node/gateway.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import type { Control } from '#cluster/control/control.ts'
import type { Logger } from '#base/io/logger.ts'
import type { PeerTable } from '#cluster/net/peers.ts'
import type { OptionValues } from '#base/lib/options.ts'
import { addressShape } from '#cluster/control/codec/raft-messages.ts'
import { boundedString, type Schema } from '#base/lib/schema.ts'
import { parseAddress, type controlOptions, controlOptionError } from '#service/options/roles/control.ts'
import { loadCredentials } from '#service/runtime/credentials/accepted-credentials.ts'
import { makeDirectory } from '#base/io/node/disk/make-directory.ts'
import { controlLimits } from '#cluster/control/client/limits.ts'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'
import { readCheckedFile, writeCheckedFile } from '#base/io/node/disk/small-file.ts'

/** Timeout of the first attempt of a request. Retries get more time. */
const ATTEMPT_MS = 500
/**
 * How long a starting process waits for the store before it uses cached data. The wait is short, because the
 * other gateways of a group may be waiting for this one.
 */
export const CACHED_WAIT_MS = 1_000

/** The options that are needed to connect to the control store. */
export type ControlSettings = Partial<OptionValues<typeof controlOptions>> &
  SecretSettings &
  TlsSettings & { readonly control: string; readonly controlTimeoutMs?: number }

/**
 * Creates a control store client: for etcd if the address starts with `etcd://` or `etcds://`, and
 * otherwise for the built-in store. The caller must close it.
 *
 * @throws Fault options/control, options/secret, options/tls
 */
export function openControl(
  settings: ControlSettings,
  log: Logger,
  peers?: PeerTable,
): Control | ControlClient {
  const { scheme, addresses, namespace } = parseControl(settings.control)
  const options = {
    addresses,
    timeoutMs: settings.controlTimeoutMs ?? controlLimits.controlTimeoutMs.value,
    attemptMs: ATTEMPT_MS,
  }
  const deps = { clock: createClock(), random: createRandom(), peers }

  const tls = readEtcdTls(settings, scheme)
  if (scheme !== undefined)
    return openEtcdControl({ ...options, namespace }, { ...deps, log, gateway: openEtcdGateway(tls) })

  installPrebuiltWasm() // the handshake needs its hash functions
  const call = {
    role: 'operator',
    name: `${hostname()}/${process.pid}`,
    secret: resolveSecret(settings),
  } as const
  const memberCache = openControlCache<KnownMembers>(
    {
      name: 'members',
      shape: v.strictObject({ store: boundedString(1, 255), addresses: v.array(addressShape) }),
    },
    settings,
    log,
  )

  return openControlClient(
    { ...options, call },
    { ...deps, transport: transportFor(settings), cache: memberCache },
  )
}

/** Parses `--control`. The built-in store has no scheme. @throws Fault options/control */
export function parseControl(text: string) {
  const [, scheme, hosts = text, namespace = 'drover'] =
    /^(etcds?):\/\/([^/]+)(?:\/([\w.-]+))?$/.exec(text) ?? []
  return { scheme, addresses: hosts.split(',').map(parseAddress), namespace }
}

/** Creates the transport to etcd, for the user in the environment if there is one. The caller must close it. */
export function openEtcdGateway(tls: ReturnType<typeof readEtcdTls>): EtcdGateway {
  const gateway = createEtcdGateway(tls)
  const user = readEtcdUser(process.env)
  return user === undefined ? gateway : withUser(gateway, user, createClock())
}

/** Reads etcdctl's variables. As there, `ETCDCTL_USER` may be `NAME:PASSWORD` unless `ETCDCTL_PASSWORD` is set. */
export function readEtcdUser({ ETCDCTL_USER, ETCDCTL_PASSWORD }: NodeJS.ProcessEnv): EtcdUser | undefined {
  if (!ETCDCTL_USER) return undefined
  if (ETCDCTL_PASSWORD) return { name: ETCDCTL_USER, password: ETCDCTL_PASSWORD }

  const [name = '', ...password] = ETCDCTL_USER.split(':')
  return { name, password: password.join(':') }
}

/**
 * Reads the certificates for etcd. Returns undefined unless the scheme is `etcds`.
 *
 * @throws Fault options/control, options/tls
 */
export function readEtcdTls(
  {
    etcdCaPath,
    etcdCertPath,
    etcdKeyPath,
  }: Pick<ControlSettings, 'etcdCaPath' | 'etcdCertPath' | 'etcdKeyPath'>,
  scheme: string | undefined,
) {
  // Either of these options enables the client certificate. `readPem` then reports the other if it is missing.
  const identity = etcdCertPath ?? etcdKeyPath
  if (scheme !== 'etcds') {
    if ((identity ?? etcdCaPath) !== undefined)
      throw controlOptionError('--etcd-ca, --etcd-cert and --etcd-key require --control etcds://…')
    return undefined
  }

  const pemOptions = {
    parse: (pem: string) => new X509Certificate(pem),
    together: '--etcd-cert and --etcd-key must be set together',
  }
  return loadCredentials((read) => ({
    ca: etcdCaPath && readPem('etcd-ca', etcdCaPath, { ...pemOptions, read }).pem,
    cert: identity && readPem('etcd-cert', etcdCertPath, { ...pemOptions, read }).pem,
    key: identity && readPem('etcd-key', etcdKeyPath, { ...pemOptions, read, parse: createPrivateKey }).pem,
  }))
}

/**
 * Opens a file that caches data from the control store and is shared by the processes of one machine. A
 * missing or corrupt file reads as undefined. Writes are atomic, and a failed write is only logged.
 *
 * @param options.isStaleUnsafe makes a failed write delete the file, for data that must not be used once
 * outdated
 */
export function openControlCache<T>(
  { name, shape, isStaleUnsafe }: { name: string; shape: Schema; isStaleUnsafe?: true },
  settings: ControlSettings,
  log: Logger,
) {
  const directory = cacheDirectoryOf(settings)
  const storeHash = createHash('sha256').update(settings.control).digest('hex').slice(0, 16)
  const path = join(directory, `control-${storeHash}-${name}`)

  return {
    read(): T | undefined {
      const json = v.safeParse(v.pipe(v.string(), v.parseJson()), readCheckedFile(path, log))
      return json.success && v.is(shape, json.output) ? (json.output as T) : undefined
    },

    write(content: T): void {
      const text = JSON.stringify(content)
      try {
        makeDirectory(directory)
        // Skip the write if nothing has changed, as at most starts. On a full disk it would fail, and could
        // delete a copy that is still correct.
        if (readCheckedFile(path, log) !== text) writeCheckedFile(path, text)
        log.recordJob?.('control-cache', 'succeeded')
      } catch (error) {
        // In a read-only directory, the deletion fails too. The warning below then covers both failures.
        if (isStaleUnsafe) ifPossible(() => unlinkSync(path))
        log.recordJob?.('control-cache', 'failed')
        log.warn('cannot write control store cache: set --control-cache-dir to a writable directory', {
          error: messageOf(error),
        })
      }
    },
  }
}

/** Returns the directory in which this machine keeps what it needs while the control store is down. */
export function cacheDirectoryOf({ controlCachePath }: Partial<ControlSettings>): string {
  return (
    controlCachePath ??
    process.env['STATE_DIRECTORY']?.split(':')[0] ??
    join(homedir(), '.local', 'state', 'drover')
  )
}
