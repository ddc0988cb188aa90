// Draws the nodes and their links.

/** @import { ClusterNode, Entry, Overview, Stranger } from './overview.js' */
import { byId, draw, setAttribute, show } from './dom.js';
import { copyOf, isLinkUp, isSpreading, usesTcp } from './overview.js';
import { arrivalText } from './words.js';

/** @typedef {{ x: number, y: number }} Point */

/** A hexagon, in which each node is beside its card. */
const PLACES = [
  { x: 132, y: 125 },
  { x: 56, y: 275 },
  { x: 132, y: 425 },
  { x: 308, y: 125 },
  { x: 384, y: 275 },
  { x: 308, y: 425 },
];
const STRANGER_PLACE = { x: 220, y: 519 };
const WIDTH = 440;
const RADIUS = 41;
const REJECTION_GAP = 20;
const ANIMATION_MS = 800;
/** A write arrives within one frame, so its flight is drawn this much slower, within these bounds. */
const SLOW_MOTION = { factor: 200, shortestMs: 500, longestMs: 2000 };

const reducedMotion = matchMedia('(prefers-reduced-motion: reduce)');

/**
 * @param {Point} from
 * @param {Point} to
 * @param {string} classes
 */
function drawLine(from, to, classes) {
  const ends = { x1: from.x, y1: from.y, x2: to.x, y2: to.y };
  return draw(byId('links', SVGElement), 'line', { ...ends, class: classes });
}

/**
 * Draws a rejected attempt to connect: a line that ends in a cross, short of the node.
 * @param {Point} from
 * @param {Point} to
 */
function drawRejection(from, to) {
  const length = Math.hypot(to.x - from.x, to.y - from.y);
  const { x, y } = between(from, to, 1 - (RADIUS + REJECTION_GAP) / length);
  const group = draw(byId('links', SVGElement), 'g', { class: 'rejection' });
  draw(group, 'line', { x1: from.x, y1: from.y, x2: x, y2: y });
  draw(group, 'path', { d: `M${x - 6} ${y - 6}l12 12m0 -12l-12 12` });
  return group;
}

/**
 * Shows a shape for one animation. With CSS animations, each would get a layer of its own.
 * @param {'circle' | 'line'} shape
 * @param {string} classes
 * @param {number} durationMs
 * @param {(progress: number) => Record<string, number>} attributesAt for a progress from 0 to 1
 */
async function animate(shape, classes, durationMs, attributesAt) {
  if (reducedMotion.matches || document.hidden) return;
  const element = draw(byId('dots', SVGElement), shape, { class: classes });
  const start = performance.now();
  for (let progress = 0; progress < 1; progress = (performance.now() - start) / durationMs) {
    for (const [name, value] of Object.entries(attributesAt(progress))) {
      setAttribute(element, name, value);
    }
    await new Promise(requestAnimationFrame);
  }
  element.remove();
}

/**
 * @param {Point} from
 * @param {Point} to
 * @param {number} progress
 */
function between(from, to, progress) {
  return { x: from.x + (to.x - from.x) * progress, y: from.y + (to.y - from.y) * progress };
}

/** @param {Point} place */
function ripple(place) {
  animate('circle', 'ripple', ANIMATION_MS, progress => ({
    cx: place.x,
    cy: place.y,
    r: RADIUS * (1 + 0.7 * progress),
    opacity: 0.6 * (1 - progress),
  }));
}

/**
 * Replays the way of a write from its owner to a node.
 * @param {Point} from
 * @param {Point} to
 * @param {number} delayMs
 */
async function fly(from, to, delayMs) {
  const { factor, shortestMs, longestMs } = SLOW_MOTION;
  const durationMs = Math.min(Math.max(delayMs * factor, shortestMs), longestMs);
  animate('line', 'trail', durationMs, progress => {
    const head = between(from, to, progress);
    return { x1: from.x, y1: from.y, x2: head.x, y2: head.y };
  });
  await animate('circle', 'flight', durationMs, progress => {
    const head = between(from, to, progress);
    return { cx: head.x, cy: head.y, r: 7 };
  });
  ripple(to);
}

/** The circle of a node. */
class Disc {
  /**
   * @param {string} name
   * @param {Point} place
   */
  constructor(name, place) {
    this.place = place;
    this.element = draw(byId('nodes', SVGElement), 'g', { id: `disc-${name}` });
    setAttribute(this.element, 'transform', `translate(${place.x} ${place.y})`);
    draw(this.element, 'circle', { class: 'disc', r: RADIUS });
    show(draw(this.element, 'text', { y: -3 }), name, 'name');
    this.state = draw(this.element, 'text', { y: 15 });
    this.lastWrite = '';
  }

  /**
   * @param {ClusterNode} node
   * @param {Entry | undefined} latest
   * @param {boolean} isExpected whether that write must still reach the node
   */
  update(node, latest, isExpected) {
    const copy = node.condition === 'running' ? copyOf(node, latest) : undefined;
    const classes = ['node', node.condition];
    if (copy) classes.push('reached');
    if (copy?.written_here) classes.push('origin');
    setAttribute(this.element, 'class', classes.join(' '));
    const showsWrite = (copy || isExpected) && node.condition === 'running';
    const state = showsWrite ? arrivalText(copy) || 'not yet' : node.condition.replace('_', ' ');
    show(this.state, state, 'state');
    if (copy?.written_here && copy.id !== this.lastWrite) {
      this.lastWrite = copy.id;
      ripple(this.place);
    }
  }
}

/** The line between two nodes, which are given by their positions. */
class Link {
  /**
   * @param {number} first
   * @param {number} second
   */
  constructor(first, second) {
    this.first = first;
    this.second = second;
    this.line = drawLine(PLACES[first], PLACES[second], 'link');
    /** @type {Map<number, number>} By receiver. */
    this.bytesReceived = new Map();
    this.lastWrite = '';
    this.isReached = false;
    this.flights = 0;
  }

  /**
   * @param {Overview} overview
   * @param {Entry | undefined} latest
   */
  update({ nodes, is_udp_blocked }, latest) {
    const ends = [nodes[this.first], nodes[this.second]];
    const isTcp = usesTcp(ends[0], ends[1]);
    const isUp = isLinkUp(nodes, this.first, this.second) && (isTcp || !is_udp_blocked);
    const hasOwner = ends.some(node => node.name === latest?.owner);
    const hasArrived = ends.every(node => copyOf(node, latest));
    this.line.classList.toggle('down', !isUp);
    this.line.classList.toggle('tcp', isUp && isTcp);
    this.isReached = isUp && hasOwner && hasArrived;
    if (this.isReached && latest && latest.id !== this.lastWrite) this.showFlight(ends, latest);
    this.showReached();
    if (isUp) {
      this.showTraffic(nodes, this.first, this.second);
      this.showTraffic(nodes, this.second, this.first);
    }
  }

  /** During a flight, its trail draws the line. */
  showReached() {
    this.line.classList.toggle('reached', this.isReached && this.flights === 0);
  }

  /**
   * @param {ClusterNode[]} ends
   * @param {Entry} write
   */
  async showFlight(ends, write) {
    const places = [PLACES[this.first], PLACES[this.second]];
    const owner = ends[0].name === write.owner ? 0 : 1;
    const receiver = 1 - owner;
    this.lastWrite = write.id;
    this.flights += 1;
    await fly(places[owner], places[receiver], copyOf(ends[receiver], write)?.delay_ms ?? 0);
    this.flights -= 1;
    this.showReached();
  }

  /**
   * Sends a dot along the line if the receiver has counted more bytes from the sender.
   * @param {ClusterNode[]} nodes
   * @param {number} sender
   * @param {number} receiver
   */
  showTraffic(nodes, sender, receiver) {
    const bytes = nodes[receiver].view.members[nodes[sender].name]?.bytes_received ?? 0;
    if (bytes > (this.bytesReceived.get(receiver) ?? bytes)) {
      animate('circle', 'dot', ANIMATION_MS, progress => {
        const { x, y } = between(PLACES[sender], PLACES[receiver], progress);
        return { cx: x, cy: y, r: 2.5 };
      });
    }
    this.bytesReceived.set(receiver, bytes);
  }
}

export class Graph {
  /**
   * @param {string[]} names
   * @param {(name: string) => void} choose
   */
  constructor(names, choose) {
    this.discs = names.map((name, position) => {
      const place = PLACES[position];
      drawLine(place, { x: place.x < WIDTH / 2 ? -10 : WIDTH + 10, y: place.y }, 'stem');
      const disc = new Disc(name, place);
      disc.element.onclick = () => choose(name);
      return disc;
    });
    this.links = names.flatMap((_, second) =>
      Array.from({ length: second }, (_, first) => new Link(first, second)),
    );
    this.stranger = new Disc('untrusted', STRANGER_PLACE);
    this.rejections = names.map((name, position) => ({
      name,
      line: drawRejection(STRANGER_PLACE, PLACES[position]),
    }));
  }

  /**
   * @param {Overview} overview
   * @param {Entry | undefined} latest
   */
  update(overview, latest) {
    const { nodes, stranger, is_split } = overview;
    byId('graph', SVGElement).classList.toggle('split', is_split);
    for (const [position, disc] of this.discs.entries()) {
      disc.update(nodes[position], latest, isSpreading(overview, latest));
    }
    for (const link of this.links) {
      link.update(overview, latest);
    }
    this.updateStranger(stranger);
  }

  /** @param {Stranger | null} stranger */
  updateStranger(stranger) {
    setAttribute(this.stranger.element, 'class', stranger ? 'node stranger' : 'absent');
    show(this.stranger.state, stranger?.rejected_by.length ? 'rejected' : 'dialling', 'state');
    for (const { name, line } of this.rejections) {
      line.classList.toggle('absent', !stranger?.rejected_by.includes(name));
    }
  }
}
