/** Renders a line plot of values from 0 to 1 as SVG. */
export interface Plot {
  readonly title: string
  readonly xTitle: string
  /** The x values, which are drawn evenly spaced. */
  readonly xs: readonly number[]
  readonly lines: readonly { readonly name: string; readonly ys: readonly number[] }[]
}

const COLOURS = ['#d55e00', '#e69f00', '#0072b2', '#009e73']
const LEFT = 50
const RIGHT = 520
const TOP = 45
const BOTTOM = 265

export function svgOf({ title, xTitle, xs, lines }: Plot): string {
  const x = (index: number): number => Math.round(LEFT + (index * (RIGHT - LEFT)) / (xs.length - 1))
  const y = (value: number): number => Math.round(BOTTOM - value * (BOTTOM - TOP))
  return [
    '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 780 315" font-family="sans-serif" font-size="13">',
    `<rect width="780" height="315" fill="white"/><text x="${LEFT}" y="24" font-weight="bold">${title}</text>`,
    ...[0, 0.25, 0.5, 0.75, 1].map(
      (value) =>
        `<path d="M${LEFT} ${y(value)}H${RIGHT}" stroke="#ddd"/><text x="12" y="${y(value) + 4}">${value}</text>`,
    ),
    ...xs.map((value, i) => `<text x="${x(i)}" y="${BOTTOM + 18}" text-anchor="middle">${value}</text>`),
    `<text x="${(LEFT + RIGHT) / 2}" y="${BOTTOM + 40}" text-anchor="middle">${xTitle}</text>`,
    // Later lines are thinner, so that equal lines stay visible.
    ...lines.flatMap(({ name, ys }, n) => [
      `<polyline fill="none" stroke="${COLOURS[n]}" stroke-width="${6 - 1.5 * n}" points="${ys.map((value, i) => `${x(i)},${y(value)}`).join(' ')}"/>`,
      `<text x="${RIGHT + 20}" y="${TOP + 4 + 22 * n}" fill="${COLOURS[n]}">${name}</text>`,
    ]),
    '</svg>\n',
  ].join('\n')
}
