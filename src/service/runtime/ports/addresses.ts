/**
 * The addresses of a process's internal port, on which other members connect to it. There are three: the one
 * that it binds, the one that it advertises to other members, and the local one at which it reaches itself.
 */
import { isIP } from 'node:net'
import { resolve } from 'node:path'
import { splitThread, threadAddress } from '#base/io/net/transport.ts'
import { Fault } from '#base/lib/fault.ts'

const WILDCARD = /^(0\.0\.0\.0|\[::\]|::)(?=:\d+$)/
const HOST_AND_OPTIONAL_PORT = /^(\[[\da-f:.]+\]|[\w.-]{1,253})(?::(\d{1,5}))?$/i

export interface AddressOptions {
  readonly listen: string
  readonly advertise?: string | undefined
}

/** The address options of a command that may have no internal port. */
export interface OptionalAddresses {
  readonly listen?: string | undefined
  readonly advertise?: string | undefined
}

/** Returns true if the address is a wildcard for all addresses of its machine, such as `0.0.0.0:8556`. */
export function isWildcard(address: string): boolean {
  return WILDCARD.test(address)
}

/** Replaces the host of `HOST:PORT`. */
export function withHost(address: string, host: string): string {
  return `${isIP(host) === 6 ? `[${host}]` : host}${address.slice(address.lastIndexOf(':'))}`
}

/** Makes the path of a Unix socket absolute, and returns any other address unchanged. */
export function absolute(address: string): string {
  return address.replace(/(?<=^unix:).+/, (path) => resolve(path))
}

/**
 * Validates `--advertise`, and returns a function that maps the bound address to the advertised one. If the
 * option has no port, the bound port is used.
 *
 * @returns undefined without `--advertise`
 * @throws Fault options/invalid
 */
export function parseAdvertise({
  advertise,
  listen,
}: AddressOptions): ((bound: string) => string) | undefined {
  if (advertise === undefined) return undefined

  const text = isIP(advertise) === 6 ? `[${advertise}]` : advertise
  const [, host, port] = HOST_AND_OPTIONAL_PORT.exec(text) ?? []

  const invalid = (problem: string): Fault =>
    new Fault('options/invalid', `--advertise ${advertise} ${problem}`)
  if (host === undefined || /^\d+$/.test(host) || Number(port) === 0 || Number(port) > 65_535)
    throw invalid('is not HOST or HOST:PORT: use the address at which other machines reach this process')
  if (isWildcard(`${host}:0`))
    throw invalid('cannot be dialled: use the address at which other machines reach this process')
  if (listen.startsWith('unix:'))
    throw invalid(`cannot be combined with --listen ${listen}: listen on HOST:PORT, or remove --advertise`)

  return (bound) => (port === undefined ? withHost(bound, host) : text)
}

/** Returns the address at which a process reaches its own listener. */
export function localAddressOf(bound: string): string {
  return bound.replace(WILDCARD, (wildcard) => (wildcard === '0.0.0.0' ? '127.0.0.1' : '[::1]'))
}

/**
 * Returns a function that replaces this process's `--advertise` address with its local one. A gateway dials
 * its own address to reach its embedded member of the control store. Behind a NAT,
 * the advertised address may not be reachable from the inside.
 */
export function bypassOwnAddress({ listen, advertise }: OptionalAddresses): (address: string) => string {
  if (listen === undefined || listen.endsWith(':0')) return (address) => address

  const advertised = parseAdvertise({ listen, advertise })?.(listen)
  return (full) => {
    const { address, thread } = splitThread(full)
    return address === advertised ? threadAddress(localAddressOf(listen), thread) : full
  }
}
