/**
 * The static membership of a gateway: a fixed list of replicas and masters from its options, or a file that
 * an operator can edit at runtime. The file is reloaded every second and on SIGHUP. If it is invalid, the
 * previous members are kept.
 */
import { readFileSync } from 'node:fs'
import * as v from 'valibot'
import { Fault, messageOf } from '#lib/fault.ts'
import { parseSocketAddress } from '#io/node/net/transport.ts'
import type { Clock } from '#io/clock.ts'
import { createDirectory, type Directory, type Members } from '#link/directory.ts'
import type { Logger } from '#io/logger.ts'
import type { Scope } from '#lib/scope.ts'
import type { GatewayOptions } from '#gateway/options.ts'

const POLL_INTERVAL_MS = 1_000
const addresses = v.array(v.pipe(v.string(), v.nonEmpty()))
const membersFile = v.strictObject({ replicas: addresses, masters: v.optional(addresses) })

export interface OpenedDirectory {
  readonly directory: Directory
  /** Reloads the members file immediately. Undefined if there is no file. */
  readonly reload: (() => void) | undefined
}

/**
 * Creates a gateway's member directory from `--replicas` and `--masters`, or from `--members-file`.
 *
 * @param found the members discovered through gossip, used for any role that the options leave empty
 * @throws Fault options/members
 */
export function openDirectory(
  { replicas, masters, membersPath }: Pick<GatewayOptions, 'replicas' | 'masters' | 'membersPath'>,
  {
    clock,
    log,
    found,
  }: { readonly clock: Clock; readonly log: Logger; readonly found?: Directory | undefined },
  scope: Scope,
): OpenedDirectory {
  if (membersPath === undefined) {
    if (replicas.length === 0 && found === undefined)
      throw new Fault(
        'options/members',
        'a gateway needs at least one replica: discover them with --join, or list their link addresses in --replicas or --members-file',
      )
    const members = validateMembers({ replica: replicas, master: masters }, '--replicas and --masters')
    const fixed = createDirectory(members)
    const watch: Directory['watch'] = (role, changed) =>
      (members[role].length > 0 ? fixed : (found ?? fixed)).watch(role, changed)
    return { directory: { watch }, reload: undefined }
  }
  if (replicas.length + masters.length > 0)
    throw new Fault('options/members', '--members-file cannot be combined with --replicas or --masters')
  let text = readText(membersPath)
  const directory = createDirectory(parseMembers(text, membersPath))
  let lastError = ''
  const reload = (): void => {
    try {
      const latest = readText(membersPath)
      if (latest === text) return
      const members = parseMembers(latest, membersPath)
      text = latest
      lastError = ''
      log.info('reloaded members file', { replicas: members.replica, masters: members.master })
      directory.set(members)
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      if (error.message !== lastError)
        log.error('cannot reload members file: keeping the previous members', { error: error.message })
      lastError = error.message
    }
  }
  scope.spawn('watch the members file', async (signal) => {
    for (;;) {
      await clock.sleep(POLL_INTERVAL_MS, signal)
      reload()
    }
  })
  return { directory, reload }
}

function readText(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch (cause) {
    throw new Fault('options/members', `cannot read members file ${path}: ${messageOf(cause)}`, {}, { cause })
  }
}

/** Parses and validates the contents of a members file. @throws Fault options/members */
export function parseMembers(text: string, path: string): Members {
  let value: unknown
  try {
    value = JSON.parse(text)
  } catch (cause) {
    throw new Fault('options/members', `${path} is not valid JSON: ${messageOf(cause)}`, {}, { cause })
  }
  if (!v.is(membersFile, value)) throw invalidFormat(path)
  if (value.replicas.length === 0)
    throw new Fault('options/members', `${path}: a gateway needs at least one replica`)
  return validateMembers({ replica: value.replicas, master: value.masters ?? [] }, path)
}

function invalidFormat(path: string): Fault {
  const example = '{"replicas": ["127.0.0.1:8556"], "masters": ["127.0.0.1:8641"]}'
  return new Fault('options/members', `${path} must contain lists of link addresses, as in ${example}`)
}

function validateMembers(members: Members, from: string): Members {
  const { replica, master } = members
  for (const address of [...replica, ...master]) checkLinkAddress(address, from)
  return { replica: [...new Set(replica)], master: [...new Set(master)] }
}

/**
 * Checks that `address` is a link address: `host:port` or `unix:PATH`.
 *
 * @param from the option or file that it came from, for the error message
 * @throws Fault options/members
 */
export function checkLinkAddress(address: string, from: string): void {
  if (/^https?:/.test(address))
    throw new Fault(
      'options/members',
      `${from}: ${address} is a URL; use the link address (--link) of the replica or master, as host:port or unix:PATH`,
    )
  try {
    parseSocketAddress(address)
  } catch (cause) {
    throw new Fault('options/members', `${from}: ${messageOf(cause)}`, {}, { cause })
  }
}
