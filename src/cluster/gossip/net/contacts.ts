/**
 * The addresses through which a member joins: its `--join` list, with each name that stands for several members (such
 * as a headless Service in Kubernetes) replaced by their addresses. Otherwise every dial would reach the same one, which
 * may be this member itself.
 */
import type { Clock } from '#base/io/clock.ts'

/** How often names are resolved again. */
const REFRESH_MS = { isolated: 2_000, joined: 30_000 }

/** Returns the addresses that a contact stands for, or the contact itself. It never rejects. */
export type ExpandContact = (contact: string) => Promise<readonly string[]>

export class Contacts {
  readonly #self: string
  readonly #configured: readonly string[]
  readonly #clock: Clock
  readonly #expand: ExpandContact
  /** The advertised address of the member that each contact led to since the last refresh. */
  readonly #members = new Map<string, string>()
  #addresses: readonly string[]
  /** Infinite during a refresh. */
  #refreshedMs = Number.NEGATIVE_INFINITY

  constructor(
    self: string,
    configured: readonly string[],
    {
      clock,
      expand = async (contact) => [contact],
    }: { readonly clock: Clock; readonly expand?: ExpandContact | undefined },
  ) {
    this.#self = self
    this.#configured = this.#addresses = configured
    this.#clock = clock
    this.#expand = expand
  }

  /** Returns the contacts that are not known to be this member. */
  all(): string[] {
    return this.#addresses.filter((address) => this.memberAt(address) !== this.#self)
  }

  /** Returns the advertised address of the member at a contact, as far as it is known. */
  memberAt(contact: string): string {
    return this.#members.get(contact) ?? contact
  }

  noteReached(address: string, member: string): void {
    if (this.#addresses.includes(address)) this.#members.set(address, member)
  }

  tick(state: keyof typeof REFRESH_MS): void {
    if (this.#clock.nowMs() - this.#refreshedMs >= REFRESH_MS[state]) void this.#refresh()
  }

  async #refresh(): Promise<void> {
    this.#refreshedMs = Number.POSITIVE_INFINITY
    const addresses: string[] = []
    // One at a time, because a lookup blocks a thread of a small pool while DNS is down.
    for (const contact of this.#configured) addresses.push(...(await this.#expand(contact)))
    this.#addresses = [...new Set(addresses)]
    this.#members.clear()
    this.#refreshedMs = this.#clock.nowMs()
  }
}
