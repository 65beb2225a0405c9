/**
 * The *contacts*, or addresses through which a member joins the gossip network: its `--join` list, with each
 * name that resolves to several members (such as a headless Service in Kubernetes) replaced by their
 * addresses. Without that replacement, every dial of the name would reach the same member, which may be this
 * member itself.
 */
import type { Clock } from '#base/io/clock.ts'

/** How often names are resolved again. */
const REFRESH_MS = { isolated: 2_000, joined: 30_000 }

/** Returns the addresses that a contact resolves to, or the contact itself. It never rejects. */
export type ExpandContact = (contact: string) => Promise<readonly string[]>

export class Contacts {
  readonly #self: string
  readonly #configured: readonly string[]
  readonly #clock: Clock
  readonly #expand: ExpandContact

  /** The advertised address of the member that each contact led to since the last refresh. */
  readonly #members = new Map<string, string>()
  #addresses: readonly string[]
  /** When the last refresh ended. It is infinite during a refresh, so that no second one starts. */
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
    this.#configured = configured
    this.#addresses = configured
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

  /** Records which member responded at `address`, if that address is a contact. */
  noteReached(address: string, member: string): void {
    if (this.#addresses.includes(address)) this.#members.set(address, member)
  }

  /**
   * Resolves the contacts again if a refresh is due, which is more often while the member has no gossip
   * neighbours.
   */
  tick(state: keyof typeof REFRESH_MS): void {
    if (this.#clock.nowMs() - this.#refreshedMs >= REFRESH_MS[state]) void this.#refresh()
  }

  async #refresh(): Promise<void> {
    this.#refreshedMs = Number.POSITIVE_INFINITY

    // Resolve one name at a time, because a lookup blocks a thread of a small pool while DNS is down.
    const addresses: string[] = []
    for (const contact of this.#configured) addresses.push(...(await this.#expand(contact)))

    this.#addresses = [...new Set(addresses)]
    this.#members.clear()
    this.#refreshedMs = this.#clock.nowMs()
  }
}
