// One card for each node: its own view of all members, and what can be done to it.

/** @import { ClusterNode, Condition, Entry, Member } from './overview.js' */
import { add, byId, setAttribute, show } from './dom.js';
import { addressesOf, isResponsive } from './overview.js';
import { arrivalText, entryParts, entryText } from './words.js';

/**
 * A button keeps its place, and undoes its action while the node is in one of the `results`.
 * @type {{ action: string, label: string, undo: string, results: Condition[] }[]}
 */
const BUTTONS = [
  { action: 'kill', label: 'Kill', undo: 'Restart', results: ['killed'] },
  { action: 'pause', label: 'Pause', undo: 'Resume', results: ['paused'] },
  { action: 'cut_off', label: 'Cut off', undo: 'Connect', results: ['cut_off'] },
  { action: 'leave', label: 'Leave', undo: 'Rejoin', results: ['leaving', 'left'] },
];

/** What a node knows about one member, or the broadcasts that it has received. */
class Row {
  /**
   * @param {Element} list
   * @param {string} name
   */
  constructor(list, name) {
    this.name = name;
    this.element = add(list, 'li', name);
    this.mark = add(this.element, 'i');
    add(this.element, 'span', '', name);
    this.content = add(this.element, 'span', 'content');
    this.note = add(this.element, 'span', 'note');
    this.shown = '';
  }

  /**
   * @param {Entry[]} entries
   * @param {Entry | undefined} latest
   */
  showEntries(entries, latest) {
    this.element.classList.toggle(
      'latest',
      entries.some(entry => entry.id === latest?.id),
    );
    const shown = JSON.stringify(entries);
    if (shown === this.shown) return;
    this.shown = shown;
    this.content.title = entries.map(entryText).join('\n');
    this.content.replaceChildren();
    for (const entry of entries) {
      const { start, rest } = entryParts(entry);
      const element = add(this.content, 'bdi', entry.delay_ms === null ? '' : 'written');
      if (start) add(element, 'span', 'key-start', start);
      add(element, 'span', '', rest);
    }
  }

  /** @param {Member | undefined} member */
  showStatus(member) {
    const status = member?.status ?? 'unknown';
    setAttribute(this.mark, 'class', `mark ${status}`);
    if (status === 'dead') {
      show(this.note, member?.port_closed ? 'dead: port closed' : 'dead: silent', 'note bad');
    } else {
      show(this.note, status === 'alive' ? arrivalText(member?.keys[0]) : status, 'note');
    }
  }
}

export class Card {
  /**
   * @param {string} name
   * @param {string[]} members
   * @param {(node: string, action: string) => void} act
   */
  constructor(name, members, act) {
    this.element = add(byId('picture', HTMLElement), 'article', 'card');
    this.element.id = name;
    const heading = add(this.element, 'div', 'heading');
    this.verb = add(add(heading, 'h3', '', name), 'span');
    const isEmbedded = name === 'node-6';
    if (isEmbedded) add(heading, 'span', 'note', 'runs in the demo’s process');
    this.buttons = (isEmbedded ? [] : BUTTONS).map(kind => {
      const button = add(heading, 'button');
      button.dataset.action = kind.action;
      button.onclick = () => {
        if (button.getAttribute('aria-disabled') === 'true') return;
        act(name, button.matches('.undo') ? 'bring_back' : kind.action);
      };
      return { ...kind, button };
    });
    this.addresses = add(this.element, 'p', 'addresses');
    const list = add(this.element, 'ul');
    this.rows = members.map(member => new Row(list, member));
    this.broadcasts = new Row(list, 'broadcast');
  }

  /**
   * @param {ClusterNode} node
   * @param {Entry | undefined} latest
   * @param {string} chosen the node on which the visitor writes
   */
  update(node, latest, chosen) {
    this.element.classList.toggle('chosen', node.name === chosen);
    this.element.classList.toggle('frozen', !isResponsive(node));
    show(this.verb, isResponsive(node) ? ' sees' : ' saw', '');
    show(this.addresses, addressesOf(node).join(' · '), 'addresses');
    for (const row of this.rows) {
      const member = node.view.members[row.name];
      row.showEntries(member?.keys ?? [], latest);
      row.showStatus(member);
    }
    const { broadcasts } = node.view;
    this.broadcasts.showEntries(broadcasts, latest);
    show(this.broadcasts.note, broadcasts.length ? arrivalText(broadcasts[0]) : 'none yet', 'note');
    this.updateButtons(node);
  }

  /** @param {ClusterNode} node */
  updateButtons({ name, condition }) {
    for (const { action, label, undo, results, button } of this.buttons) {
      const isUndo = results.includes(condition);
      const isPossible = action === 'kill' ? condition !== 'left' : condition === 'running';
      show(button, isUndo ? undo : label, isUndo ? 'undo' : '');
      setAttribute(button, 'aria-label', `${button.textContent} ${name}`);
      // A disabled button would lose the keyboard's focus.
      setAttribute(button, 'aria-disabled', !isUndo && !isPossible);
    }
  }
}
