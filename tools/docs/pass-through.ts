/** Renders docs/reference/forwarded-methods.md from the pass-through table. */
import { parseCosts } from '#gateway/rate-limit/costs.ts'
import {
  type BlockParam,
  CLIENT_SUBSCRIPTIONS,
  CLIENT_TRACERS,
  PASS_THROUGH,
  type PassThroughMethod,
} from '#ethereum/rpc/pass-through/table.ts'
import { effectsOf, principalOf, SUBSCRIPTIONS } from '#ethereum/rpc/methods/effects.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'

export function renderForwardedMethods(): string {
  const costs = parseCosts([])
  const methods = [...PASS_THROUGH].map(([name, method]) => {
    const { clients, blocks, readsHead } = method
    const pins = [...blocks.map(blockText), ...(readsHead ? ["the node's head"] : [])].join('; ')
    return `| \`${name}\` | ${clients} | ${pins} | ${defaultText(method)} | ${costs.get(name)} |`
  })
  const tracers = [...CLIENT_TRACERS].map(
    ([name, { clients, isJavaScript }]) =>
      `| \`${name}\` | ${clients} | ${isJavaScript ? 'off: JavaScript' : 'on'} |`,
  )
  const subscriptions = [...CLIENT_SUBSCRIPTIONS].map(
    ([name, clients]) => `| \`${name}\` | ${clients} | on |`,
  )
  return `# Forwarded methods and tracers

This page lists the methods, tracers and subscriptions that only nodes have, and that a gateway
[passes through](forwarding.md). It is generated from the pass-through table by \`node tools/docs.ts\`.

"Block" gives the positions of the parameters that select a block, counted from 0. With \`?\`, a missing value means the
served head. "Cost" is in [cost units](api-keys.md#cost-units). The entries for Erigon, Nethermind, Besu, bor and BSC (BNB Smart Chain) were read from
their sources, and what a node offers also depends on its version and flags.

| method | execution clients | block | default | cost |
|---|---|---|---|---|
${methods.join('\n')}

| tracer | execution clients | default |
|---|---|---|
${tracers.join('\n')}
| any script (\`jsTracers\`) | geth, reth, Erigon, Nethermind, bor, BSC | off: JavaScript |

| subscription | execution clients | default |
|---|---|---|
${subscriptions.join('\n')}
`
}

/** Renders the section of docs/reference/methods.md that lists the column `does`. */
export function renderEffects(): string {
  const names = [...Object.keys(METHODS), ...SUBSCRIPTIONS.keys(), ...PASS_THROUGH.keys()]
  const list = (some: readonly string[]) => some.map((name) => `\`${name}\``).join(', ')
  const rows = names.flatMap((principal) => {
    const others = names.filter((name) => name !== principal && effectsOf(name).includes(principal))
    const { same = [], more = [] } = Object.groupBy(others, (name) =>
      principalOf(name) === principal ? 'same' : 'more',
    )
    return others.length === 0 ? [] : `| \`${principal}\` | ${list(same)} | ${list(more)} |`
  })
  return `## Methods with the same effect

[Access rules and costs](api-keys.md#rules-go-by-effect) follow this table.

| method | its variants | methods that can replace it, and do more |
|---|---|---|
${rows.join('\n')}
`
}

/** Describes whether a gateway forwards a method by default. */
function defaultText({ off, workload }: PassThroughMethod): string {
  if (off) return `off: ${off}`
  return workload === 'unbounded' ? 'needs `unboundedCalls`' : 'on'
}

function blockText({ index, field, by, fallback }: BlockParam): string {
  const position = `${index}${field === undefined ? '' : `.${field}`}${fallback ? '?' : ''}`
  return by === 'transaction' ? `the transaction at \`${position}\`` : `\`${position}\``
}
