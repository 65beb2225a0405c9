/**
 * The members that a gateway talks to: a fixed list from its options, or a file that an operator edits at
 * runtime. The file is checked every second and on SIGHUP. If it is invalid, the previous members stay.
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

const LOOK_EVERY_MS = 1_000
const addresses = v.array(v.pipe(v.string(), v.nonEmpty()))
const membersFile = v.strictObject({ replicas: addresses, masters: v.optional(addresses) })

export interface OpenedDirectory {
  readonly directory: Directory
  /** Reads the file now; undefined where there is none. */
  readonly readAgain: (() => void) | undefined
}

/** `found` is the overlay's directory, for a role that no option names. @throws Fault options/members */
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
    const members = checked({ replica: replicas, master: masters }, '--replicas and --masters', found)
    const fixed = createDirectory(members)
    const watch: Directory['watch'] = (role, changed) =>
      (members[role].length > 0 ? fixed : (found ?? fixed)).watch(role, changed)
    return { directory: { watch }, readAgain: undefined }
  }
  if (replicas.length + masters.length > 0)
    throw new Fault('options/members', '--members-file takes the place of --replicas and --masters: give one')
  let text = readText(membersPath)
  const directory = createDirectory(parseMembers(text, membersPath))
  let told = ''
  const readAgain = (): void => {
    try {
      const now = readText(membersPath)
      if (now === text) return
      const members = parseMembers(now, membersPath)
      text = now
      told = ''
      log.info('the members have changed', { replicas: members.replica, masters: members.master })
      directory.set(members)
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      if (error.message !== told) log.error('the members stay as they were', { error: error.message })
      told = error.message
    }
  }
  scope.spawn('follow the members file', async (signal) => {
    for (;;) {
      await clock.sleep(LOOK_EVERY_MS, signal)
      readAgain()
    }
  })
  return { directory, readAgain }
}

function readText(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch (cause) {
    throw new Fault('options/members', `${path} cannot be read: ${messageOf(cause)}`, {}, { cause })
  }
}

/** @throws Fault options/members */
export function parseMembers(text: string, path: string): Members {
  let value: unknown
  try {
    value = JSON.parse(text)
  } catch (cause) {
    throw new Fault('options/members', `${path} is not JSON: ${messageOf(cause)}`, {}, { cause })
  }
  if (!v.is(membersFile, value)) throw wrongShape(path)
  return checked({ replica: value.replicas, master: value.masters ?? [] }, path)
}

function wrongShape(path: string): Fault {
  const example = '{"replicas": ["127.0.0.1:8556"], "masters": ["127.0.0.1:8641"]}'
  return new Fault('options/members', `${path} must hold lists of link addresses: ${example}`)
}

function checked(members: Members, from: string, found?: Directory): Members {
  const { replica, master } = members
  if (replica.length === 0 && found === undefined)
    throw new Fault('options/members', `${from}: a gateway needs a replica`)
  for (const address of [...replica, ...master]) checkLinkAddress(address, from)
  return { replica: [...new Set(replica)], master: [...new Set(master)] }
}

/** @param from the option or file, for the message. @throws Fault options/members */
export function checkLinkAddress(address: string, from: string): void {
  if (/^https?:/.test(address))
    throw new Fault(
      'options/members',
      `${from}: ${address} is a URL. Write the link address of the replica or master, its --link: host:port or unix:PATH`,
    )
  try {
    parseSocketAddress(address)
  } catch (cause) {
    throw new Fault('options/members', `${from}: ${messageOf(cause)}`, {}, { cause })
  }
}
