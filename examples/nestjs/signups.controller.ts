import { Controller, Inject, Param, Post, UseGuards } from "@nestjs/common";
import { ThrottlerGuard } from "@nestjs/throttler";
import { MailService } from "./mail.service.js";

@Controller("signups")
export class SignupsController {
  constructor(@Inject(MailService) private readonly mails: MailService) {}

  @Post(":user")
  @UseGuards(ThrottlerGuard)
  signUp(@Param("user") user: string): Promise<void> {
    return this.mails.welcome(user);
  }
}
