/**
 * Options for the shared secrets that authenticate connections within a cluster. A secret comes from a flag,
 * or from the environment or a file, which keep it out of the process list. In each of them, a line that
 * begins with `#` is a comment.
 */
import { tryFromHex } from '#base/lib/bytes.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import { secretsIn } from '#cluster/net/handshake-codec.ts'
import type { OptionTable } from '#base/lib/options.ts'
import { loadCredentials, type ReadText } from './accepted-credentials.ts'
import { loadLocalSecret } from './local-secret.ts'

/** The minimum length of a secret. An attacker who captures one handshake could guess a shorter one. */
const SECRET_CHARACTERS_MIN = 16
const JWT_SECRET_BYTES = 32
/** Matches a comment in another syntax, which would be a secret that anyone can guess. */
const FOREIGN_COMMENT = /^\s*(\/[/*]|;|--|<!--)\S*\s+\S/
/** Matches a comment after a secret, which other copies of that secret would lack. */
const TRAILING_COMMENT = /\S\s+(#|\/\/)/

/** Options of every process that connects to other members or accepts their connections. */
export const secretOptions = {
  secret: {
    flag: 'secret',
    type: 'text',
    secret: 'value',
    value: 'secret',
    group: 'Security',
    help: 'Secret shared by all members, at least 16 characters. Prefer the environment or a file, because other users can read command lines (default: generated in ~/.local/state/drover)',
  },
  secretPath: {
    flag: 'secret-file',
    type: 'text',
    value: 'file',
    group: 'Security',
    help: 'File with the secret shared by all members. Secrets on further lines are accepted too, for a rotation, and # begins a comment line',
  },
} as const satisfies OptionTable

/** Options of a feed host, and of the commands that trim its feed. */
export const trimSecretOptions = {
  trimSecret: {
    flag: 'trim-secret',
    type: 'text',
    secret: 'value',
    value: 'secret',
    group: 'Security',
    help: 'Secret that authorizes trimming an embedded feed, at least 16 characters. Without it, trimming is disabled',
  },
  trimSecretPath: {
    flag: 'trim-secret-file',
    type: 'text',
    value: 'file',
    group: 'Security',
    help: 'Read --trim-secret from a file',
  },
} as const satisfies OptionTable

export interface SecretSettings {
  readonly secret?: string | undefined
  readonly secretPath?: string | undefined
}

export interface TrimSecretSettings {
  readonly trimSecret?: string | undefined
  readonly trimSecretPath?: string | undefined
}

/**
 * A further check of a secret, which throws to reject it. It runs inside `loadCredentials`, so that a
 * rejected file is never remembered as the last valid one.
 */
type Check = (secret: string) => void

/**
 * Returns the cluster secret or, if none is set, the user's local secret. Returns undefined if that cannot be kept
 * either, because many commands need no secret. A process that opens an internal port refuses to start then.
 *
 * @throws Fault options/secret
 */
export function resolveSecret(settings: SecretSettings): string | undefined {
  if (isSecretSet(settings))
    return loadSecret('secret', { value: settings.secret, path: settings.secretPath })

  try {
    return loadLocalSecret()
  } catch (error) {
    if (faultCode(error) !== 'options/secret') throw error
    return undefined
  }
}

/** Returns true if the operator has set a cluster secret, which processes on other machines can have too. */
export function isSecretSet({ secret, secretPath }: SecretSettings): boolean {
  return secret !== undefined || secretPath !== undefined
}

/**
 * Returns the secret that authorizes trimming the feed on a feed host, or undefined if none is configured.
 *
 * @param clusterSecret the secret from which it must differ
 * @throws Fault options/secret
 */
export function resolveTrimSecret(
  { trimSecret, trimSecretPath }: TrimSecretSettings,
  clusterSecret?: string,
): string | undefined {
  return loadSecret('trim-secret', { value: trimSecret, path: trimSecretPath }, (secret) => {
    if (clusterSecret === undefined) return

    const isReused = secretsIn(clusterSecret).some((one) => secretsIn(secret).includes(one))
    if (isReused)
      throw secretFault(
        '--trim-secret must differ from --secret, or every process of the cluster could trim the feed',
      )
  })
}

/**
 * Returns the secret from `--FLAG` or `--FLAG-file`, or undefined if neither is set.
 *
 * @throws Fault options/secret if both are set, the file cannot be read, or the secret is too short
 */
function loadSecret(
  flag: string,
  { value, path }: Record<'value' | 'path', string | undefined>,
  check?: Check,
): string | undefined {
  if (value !== undefined && path !== undefined)
    throw secretFault(`--${flag} and --${flag}-file are mutually exclusive: set only one`)
  return value === undefined ? loadSecretFile(`${flag}-file`, path, check) : checkSecret(flag, value, check)
}

/**
 * Reads a secret from the file that `--FLAG` names, or returns undefined if there is no path.
 *
 * @throws Fault options/secret if the file cannot be read, or the secret is too short
 */
export function loadSecretFile(flag: string, path: string | undefined, check?: Check): string | undefined {
  if (path === undefined) return undefined
  return loadCredentials((read) => checkSecret(flag, readSecret(flag, path, read), check))
}

/** Reads the secret of a node's Engine API. @throws Fault master/engine-secret, options/secret */
export function loadJwtSecret(path: string | undefined): Uint8Array {
  return loadCredentials((read) => {
    const text = path === undefined ? '' : withoutComments(readSecret('engine-jwt', path, read)).trim()
    const secret = tryFromHex(text.startsWith('0x') ? text : `0x${text}`)
    if (secret?.length === JWT_SECRET_BYTES) return secret

    const what = path === undefined ? 'set --engine-jwt FILE' : `${path} has ${text.length} characters`
    throw new Fault(
      'master/engine-secret',
      `--engine requires the node's JWT secret (64 hex digits): ${what}`,
    )
  })
}

/** Validates a secret, each line of which must be long enough, and returns it without comments. @throws Fault options/secret */
function checkSecret(flag: string, text: string, check: Check | undefined): string {
  const secret = withoutComments(text)
  if (secret === '' && text !== '')
    throw secretFault(`--${flag} has no secret: a line that begins with # is a comment`)
  if (secretsIn(secret).some((line) => FOREIGN_COMMENT.test(line)))
    throw secretFault(`--${flag} has a line that looks like a comment: begin it with #`)
  if (secretsIn(secret).some((line) => TRAILING_COMMENT.test(line)))
    throw secretFault(`--${flag} has a comment after a secret: move it to a line of its own`)

  check?.(secret)
  const length = Math.min(...secretsIn(secret).map((one) => one.length))
  if (length >= SECRET_CHARACTERS_MIN) return secret
  throw secretFault(
    `--${flag} has only ${length} characters: use at least ${SECRET_CHARACTERS_MIN}, for example from openssl rand -hex 32`,
  )
}

/** Removes the comment lines, and the empty lines and line ends that would otherwise be part of a token. */
function withoutComments(text: string): string {
  return secretsIn(text)
    .filter((line) => !line.trimStart().startsWith('#'))
    .join('\n')
}

function readSecret(flag: string, path: string, read: ReadText): string {
  try {
    return read(path).trim()
  } catch (error) {
    throw secretFault(`cannot read --${flag} ${path}: ${messageOf(error)}`)
  }
}

function secretFault(message: string): Fault {
  return new Fault('options/secret', message)
}
