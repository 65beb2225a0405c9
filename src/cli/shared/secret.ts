/** The shared secrets of a cluster's inner doors, from an option, the environment, or a file that the process list does not show. */
import { readFileSync } from 'node:fs'
import { Fault, messageOf } from '#lib/fault.ts'
import type { OptionTable } from '#lib/options.ts'

/** An attacker who captures one handshake could guess a shorter secret. */
const SECRET_CHARACTERS_MIN = 16

/** Of every process that calls another one of the cluster, or is called. */
export const secretOptions = {
  secret: {
    flag: 'secret',
    type: 'text',
    secret: 'value',
    value: 'secret',
    group: 'Security',
    help: 'Secret shared by all members, at least 16 characters. Prefer the environment or a file, because other users can read command lines',
  },
  secretPath: {
    flag: 'secret-file',
    type: 'text',
    value: 'file',
    group: 'Security',
    help: 'File with the secret shared by all members',
  },
} as const satisfies OptionTable

/** Of a feed host, and of an operator that trims. */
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

/** @throws Fault options/secret */
export function secretIn({ secret, secretPath }: SecretSettings): string | undefined {
  return secretFrom('secret', secret, secretPath)
}

/** @throws Fault options/secret */
export function trimSecretIn({ trimSecret, trimSecretPath }: TrimSecretSettings): string | undefined {
  return secretFrom('trim-secret', trimSecret, trimSecretPath)
}

/** @param flag whose value it is, or that of `${flag}-file`. @throws Fault options/secret */
export function secretFrom(
  flag: string,
  given: string | undefined,
  path: string | undefined,
): string | undefined {
  if (given !== undefined && path !== undefined)
    throw wrong(`--${flag} and --${flag}-file are both given: give one`)
  const secret = path === undefined ? given : readSecret(flag, path)
  if (secret !== undefined && secret.length < SECRET_CHARACTERS_MIN)
    throw wrong(
      `the secret of --${flag} has ${secret.length} characters: take at least ${SECRET_CHARACTERS_MIN}, for example from openssl rand -hex 32`,
    )
  return secret
}

function readSecret(flag: string, path: string): string {
  try {
    return readFileSync(path, 'utf8').trim()
  } catch (error) {
    throw wrong(`--${flag}-file ${path} cannot be read: ${messageOf(error)}`)
  }
}

function wrong(message: string): Fault {
  return new Fault('options/secret', message)
}
