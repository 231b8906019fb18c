// Draws the lanes, and the overview of the whole run above them. Only the part in view is drawn,
// so a long run costs no more than a short one.

const GUTTER = 44;
const AXIS_HEIGHT = 16;
// Room for the labels below the last lane.
const FOOT_HEIGHT = 6;
const BAND_HEIGHT = 14;
const FONT = "11px system-ui, 'DejaVu Sans', sans-serif";
// Below this zoom labels would cover each other.
const LABEL_ZOOM_MIN = 0.95;
// With more arrows than this in view, they could not be told apart.
const ARROWS_MAX = 4000;

const rootStyle = getComputedStyle(document.documentElement);
const COLOURS = Object.fromEntries(
  ['ink', 'faint', 'rule', 'wrong', 'cursor', 'follower', 'candidate', 'leader', 'down', 'cut'].map(
    name => [name, rootStyle.getPropertyValue('--' + name)],
  ),
);
const MESSAGE_COLOURS = {
  vote: '#a86a00',
  append: '#2a62b0',
  snapshot: '#8a3fa8',
  other: '#4c5766',
};

// Clears the canvas, and returns a pen that measures in CSS pixels.
function penFor(canvas) {
  canvas.width = canvas.clientWidth * devicePixelRatio;
  canvas.height = canvas.clientHeight * devicePixelRatio;
  const pen = canvas.getContext('2d');
  pen.scale(devicePixelRatio, devicePixelRatio);
  pen.font = FONT;
  pen.textBaseline = 'middle';
  return pen;
}

function box(pen, colour, x, y, width, height) {
  pen.fillStyle = colour;
  pen.fillRect(x, y, width, height);
}

function write(pen, colour, text, x, y, align = 'left') {
  pen.fillStyle = colour;
  pen.textAlign = align;
  pen.fillText(text, x, y);
}

// Writes a label with a white rim, so that it can be read across arrows.
function writeLabel(pen, colour, label, x, y, align) {
  const text = shortened(label, LABEL_CHARACTERS_MAX);
  pen.textAlign = align;
  pen.strokeStyle = 'rgba(255, 255, 255, .85)';
  pen.lineWidth = 3;
  pen.lineJoin = 'round';
  pen.strokeText(text, x, y);
  write(pen, colour, text, x, y, align);
}

function stroke(pen, colour, width, points) {
  pen.strokeStyle = colour;
  pen.lineWidth = width;
  pen.beginPath();
  for (const [x, y] of points) pen.lineTo(x, y);
  pen.stroke();
}

class Chart {
  constructor(canvas, run, view) {
    Object.assign(this, { canvas, run, view });
  }

  get width() {
    return this.canvas.clientWidth;
  }

  // Gives the lanes about half of the window.
  resize() {
    const lanes = this.run.lanes.length;
    this.laneHeight = Math.max(38, Math.min(64, Math.floor((innerHeight * 0.46) / lanes)));
    this.canvas.style.height = AXIS_HEIGHT + lanes * this.laneHeight + FOOT_HEIGHT + 'px';
  }

  xOf(event) {
    return GUTTER + (event.x - this.view.left) * this.view.zoom;
  }

  yOf(lane) {
    return AXIS_HEIGHT + (lane + 0.5) * this.laneHeight;
  }

  laneAt(y) {
    return Math.floor((y - AXIS_HEIGHT) / this.laneHeight);
  }

  draw() {
    const pen = penFor(this.canvas);
    const shown = this.view.shown;
    const margin = labelWidth('x'.repeat(LABEL_CHARACTERS_MAX));
    const events = shown.slice(
      countBefore(shown, event => this.xOf(event) < -margin),
      countBefore(shown, event => this.xOf(event) < this.width + margin),
    );

    this.run.lanes.forEach((lane, number) => this.drawPartitions(pen, lane, number));
    this.drawTimes(pen, events);
    this.run.lanes.forEach((lane, number) => this.drawRoles(pen, lane, number));
    this.drawMessages(pen);
    for (const event of events) this.drawEvent(pen, event);

    const height = this.canvas.clientHeight;
    if (this.run.failure)
      box(pen, COLOURS.wrong, this.xOf(this.run.failure) - 1, AXIS_HEIGHT, 2, height);
    if (this.view.cursor !== this.run.failure) {
      box(pen, COLOURS.cursor, this.xOf(this.view.cursor) - 0.75, AXIS_HEIGHT, 1.5, height);
    }

    box(pen, '#fff', 0, 0, GUTTER - 4, height);
    this.run.lanes.forEach((lane, number) => lane.beginsGroup && this.drawGroup(pen, lane, number));
    pen.font = 'bold ' + FONT;
    this.run.lanes.forEach((lane, number) =>
      write(pen, COLOURS.ink, lane.name, 0, this.yOf(number)),
    );
  }

  // Draws the line above the first lane of a group, with the group's name.
  drawGroup(pen, lane, number) {
    const top = this.yOf(number) - this.laneHeight / 2;
    box(pen, COLOURS.faint, 0, top, this.width, 1);
    write(pen, COLOURS.faint, `group ${lane.beginsGroup}`, 0, top + 7);
  }

  // Calls `draw` for each span in view, with the edges of its part in view. A span lasts from its
  // event to that of the next span.
  eachSpan(spans, draw) {
    const end = this.xOf(this.run.events.at(-1));
    const first = Math.max(0, countBefore(spans, span => this.xOf(span.event) < GUTTER) - 1);
    for (let number = first; number < spans.length; number++) {
      const left = Math.max(GUTTER - 4, this.xOf(spans[number].event));
      const next = spans[number + 1];
      const right = Math.min(this.width, next ? this.xOf(next.event) : end);
      if (left > this.width) return;
      if (right > left) draw(spans[number], left, right);
    }
  }

  drawPartitions(pen, lane, number) {
    const top = this.yOf(number) - this.laneHeight / 2;
    this.eachSpan(lane.partitions, (span, left, right) => {
      if (span.isCutOff) box(pen, COLOURS.cut, left, top, right - left, this.laneHeight);
    });
  }

  drawRoles(pen, lane, number) {
    const y = this.yOf(number);
    box(pen, COLOURS.rule, GUTTER - 4, y, this.width, 1);
    this.eachSpan(lane.roles, (span, left, right) => {
      box(
        pen,
        COLOURS[span.role],
        left,
        y - BAND_HEIGHT / 2,
        Math.max(1, right - left - 1),
        BAND_HEIGHT,
      );
      const term = 'T' + span.term;
      const texts = span.role === 'down' ? ['down'] : [`${span.role} ${term}`, term];
      const text = texts.find(text => text.length * CHARACTER_WIDTH + 8 < right - left);
      if (text) write(pen, span.role === 'down' ? '#fff' : COLOURS.ink, text, left + 5, y + 0.5);
    });
  }

  drawTimes(pen, events) {
    let free = GUTTER;
    let last = '';
    for (const event of events) {
      const x = this.xOf(event);
      if (x < free || seconds(event.at) === last) continue;
      last = seconds(event.at);
      box(pen, '#eceff3', x, 2, 1, this.canvas.clientHeight);
      write(pen, COLOURS.faint, last, x + 3, AXIS_HEIGHT / 2);
      free = x + 90;
    }
  }

  drawMessages(pen) {
    const inView = this.run.messages.filter(
      message =>
        (this.view.showsHeartbeats || !message.isHeartbeat) &&
        this.xOf(message.sent) < this.width &&
        this.xOf(message.arrival ?? message.sent) > -ARROW_WIDTH_MIN,
    );
    if (inView.length > ARROWS_MAX) {
      const note = `${inView.length} messages; zoom in to see them`;
      return writeLabel(pen, COLOURS.faint, note, this.width - 4, AXIS_HEIGHT + 8, 'right');
    }
    for (const message of inView) this.drawMessage(pen, message);
  }

  // A message that did not arrive is drawn as a short stub: with a cross if it was lost, and
  // without one if it was still under way at the end.
  drawMessage(pen, message) {
    const down = Math.sign(message.to - message.from);
    const from = [this.xOf(message.sent), this.yOf(message.from) + (down * BAND_HEIGHT) / 2];
    const isCurrent = this.view.cursor.message === message;
    const colour = message.isWrong ? COLOURS.wrong : MESSAGE_COLOURS[message.topic];
    const width = isCurrent || message.isWrong ? 2.5 : 1;

    if (!message.arrival) {
      const [x, y] = [
        from[0] + 8,
        from[1] + down * Math.min(22, 4 + 5 * Math.abs(message.to - message.from)),
      ];
      pen.globalAlpha = isCurrent ? 1 : 0.5;
      stroke(pen, colour, width, [from, [x, y]]);
      if (message.isLost) write(pen, colour, '×', x + 1, y + down, 'center');
      pen.globalAlpha = 1;
      return;
    }

    const [x, y] = [this.xOf(message.arrival), this.yOf(message.to) - (down * BAND_HEIGHT) / 2];
    pen.globalAlpha = width > 1 ? 1 : 0.7;
    pen.setLineDash(message.isReply ? [4, 2] : []);
    stroke(pen, colour, width, [from, [x, y]]);
    pen.setLineDash([]);

    const angle = Math.atan2(y - from[1], x - from[0]);
    const barb = turn => [x - 7 * Math.cos(angle + turn), y - 7 * Math.sin(angle + turn)];
    stroke(pen, colour, width, [barb(0.4), [x, y], barb(-0.4)]);
    pen.globalAlpha = 1;
  }

  drawEvent(pen, event) {
    const hasLabel = this.view.zoom >= LABEL_ZOOM_MIN;
    if (!event.label || !(hasLabel || event.isWrong)) return;
    const [x, y] = [this.xOf(event), this.yOf(event.lane)];
    const offset = BAND_HEIGHT / 2 + 7;

    const message = event.message;
    if (message) {
      const colour = message.isWrong ? COLOURS.wrong : MESSAGE_COLOURS[message.topic];
      const [shift, align] = message.isReply ? [5, 'left'] : [-7, 'right'];
      return writeLabel(pen, colour, event.label, x + shift, y - offset, align);
    }

    const colour = event.isWrong || event === this.run.failure ? COLOURS.wrong : COLOURS.ink;
    box(pen, colour, x - 0.5, y + BAND_HEIGHT / 2 - 3, 1, 15);
    if (event.isWrong) {
      pen.beginPath();
      pen.arc(x, y, 5, 0, 2 * Math.PI);
      pen.strokeStyle = colour;
      pen.lineWidth = 2.5;
      pen.stroke();
      pen.font = 'bold ' + FONT;
    }
    writeLabel(pen, colour, event.label, x + 4, y + offset + 1, 'left');
    pen.font = FONT;
  }
}

// Draws who leads and who campaigns in the whole run, and frames the part that the chart shows.
function drawOverview(canvas, run, view, chartWidth) {
  const pen = penFor(canvas);
  const [width, height] = [canvas.clientWidth - GUTTER, canvas.clientHeight];
  const scale = width / Math.max(1, run.events.at(-1).x);
  const peers = run.lanes.filter(lane => lane.roles.length > 0);

  peers.forEach((lane, row) =>
    lane.roles.forEach((span, number) => {
      const end = lane.roles[number + 1]?.event ?? run.events.at(-1);
      const rowHeight = height / peers.length;
      const spanWidth = (end.x - span.event.x) * scale;
      box(
        pen,
        COLOURS[span.role],
        GUTTER + span.event.x * scale,
        row * rowHeight,
        spanWidth,
        rowHeight,
      );
    }),
  );
  if (run.failure) box(pen, COLOURS.wrong, GUTTER + run.failure.x * scale - 2, 0, 2, height);

  const left = Math.min(width - 3, Math.max(0, view.left * scale));
  const right = Math.min(width, (view.left + (chartWidth - GUTTER) / view.zoom) * scale);
  pen.strokeStyle = COLOURS.cursor;
  pen.lineWidth = 2;
  pen.strokeRect(GUTTER + left, 1, Math.max(2, right - left - 1), height - 2);
  write(pen, COLOURS.faint, 'run', 0, height / 2);
}
