import { Inject, Injectable, type OnApplicationBootstrap } from "@nestjs/common";
import { type Client, Queue, schedule } from "quorate";
import { CLIENT } from "./store.module.js";

interface Mail {
  readonly to: string;
  readonly subject: string;
}

@Injectable()
export class MailService implements OnApplicationBootstrap {
  private readonly mails: Queue<Mail>;

  constructor(@Inject(CLIENT) client: Client) {
    this.mails = new Queue(client, "queues/mail");
  }

  /** The worker and the schedule run until the service stops, so nothing awaits them. */
  onApplicationBootstrap(): void {
    void this.mails.work(({ data }) => this.send(data), { concurrency: 4 });
    void schedule(this.mails, "digest", "0 3 * * *", { to: "team", subject: "Your digest" });
  }

  async welcome(user: string): Promise<void> {
    await this.mails.add({ to: user, subject: "Welcome" });
  }

  async send({ to, subject }: Mail): Promise<void> {
    console.log(`mail to ${to}: ${subject}`);
  }
}
